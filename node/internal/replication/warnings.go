package replication

import (
	"fmt"
	"net/netip"
	"slices"
	"time"

	"github.com/edgeproxy/edgeproxy/config"
	"github.com/edgeproxy/edgeproxy/crdt/retirement"
	"github.com/edgeproxy/edgeproxy/gossip/poplist"
)

// lostLogTime is the time after the start for which a lost write-ahead log is a warning.
const lostLogTime = time.Hour

// forgottenTime is the time for which a POP warns that it was forgotten and is back.
const forgottenTime = time.Hour

// joiningTime is the time by which the rows of a new POP can arrive before the membership knows it, as behind NAT.
const joiningTime = time.Minute

// sharedSettings returns the values of those poptags.SharedSettings that have an effect on this POP.
func sharedSettings(c *config.Config) map[string]string {
	values := map[string]string{"strict_limits": fmt.Sprint(c.StrictLimits), "fanout_limit": fmt.Sprint(c.FanoutLimit)}
	if c.DNSListen() != "" {
		values["dns_domain"] = c.DNSDomain
	}
	if len(c.PublicZones) > 0 {
		values["public_zone"] = fmt.Sprint(slices.Sorted(slices.Values(c.PublicZones)))
	}
	if c.WG != config.Off {
		values["wg_topology"], values["wg_hubs"] = c.WGTopology, fmt.Sprint(slices.Sorted(slices.Values(c.WGHubs)))
		values["wg_networks"] = fmt.Sprint(slices.SortedFunc(slices.Values(c.WGNetworks), netip.Prefix.Compare))
	}
	return values
}

// clientSettings returns the values of those poptags.ClientSettings that have an effect on this POP.
func clientSettings(c *config.Config) map[string]string {
	sorted := func(networks []netip.Prefix) string {
		return fmt.Sprint(slices.Compact(slices.SortedFunc(slices.Values(networks), netip.Prefix.Compare)))
	}
	values := map[string]string{
		"trusted_forwarders":     sorted(c.TrustedForwarders),
		"proxy_protocol":         fmt.Sprint(c.ProxyProtocol),
		"allow_clients":          sorted(c.AllowClients),
		"deny_clients":           sorted(c.DenyClients),
		"client_max_connections": fmt.Sprint(c.ClientConnections),
		"client_max_rate":        fmt.Sprint(c.ClientRate),
		"client_prefix":          fmt.Sprint(c.ClientPrefix),
	}
	if c.ProxyProtocol {
		values["trusted_proxies"] = sorted(c.TrustedProxies)
	}
	return values
}

// Condition is the state of the replication that can cause warnings. The zero value causes none.
type Condition struct {
	UnknownKey      string   // why the configured cluster key is not used
	Paused          error    // why the database could not be written since the start
	StoreProblem    string   // why the changes of other POPs cannot be stored
	Unsent          string   // why changes are not sent
	Unstored        []string // the subjects of the changes of other POPs that cannot be stored
	LostLog         string   // what has happened to the write-ahead log before the start
	Expelling       []string // the POPs whose expulsion is incomplete
	Joining         []string // the POPs whose keys are so new that the membership may not know them yet
	RejectedKeys    []string // the POPs whose last connection had another key than their name is bound to
	Rejection       string   // the POP that rejects this one, and its reason
	Unreachable     string   // why this POP has no stream although its peers run
	SyncOverdue     bool     // the first sync takes longer than a routine start
	LongQuarantine  bool     // the quarantine has not been empty for a minute
	WasForgotten    bool     // this POP was forgotten, and is back
	Writers         int      // origins in the version vector
	MaxWriters      int      // that fit into it
	RetiringStalled string   // why the heads of ended POPs stay in it
	Size            Size
	StrictLimits    bool
	HubProblems     []string
	Offset          time.Duration // of mesh time from this machine's clock
	SmallMTUPeers   []string      // the POPs to which the path drops large packets
	Paths           map[string]poplist.Path
}

// Condition returns the current condition.
func (r *Replication) Condition() Condition {
	c := Condition{Unsent: r.records.Unsent(), Expelling: r.expulsion.Incomplete(), HubProblems: r.cfg.Overlay.HubProblems(), Offset: r.streams.Offset()}
	c.SyncOverdue = len(r.Waiting()) > 0 && time.Since(r.cfg.Started) > syncTimeout
	c.LongQuarantine = r.records.hasLongQuarantine()
	isRoutineReturn := r.cfg.Settings.Ephemeral && !r.isDrained() // each restart with its disk is one
	c.WasForgotten = time.Since(r.comeback.returnedAt()) < forgottenTime && !isRoutineReturn
	c.Size, c.StrictLimits = r.size(), r.cfg.Settings.StrictLimits
	heads := r.streams.Heads()
	c.Writers, c.MaxWriters = len(heads), retirement.Capacity(heads)
	c.RetiringStalled = r.retiringStalled()
	peers := r.streams.Peers() // only once, because it copies the version vector of each peer
	c.Paths, c.SmallMTUPeers, c.Unreachable = r.pathsTo(peers), smallMTUPeers(peers), r.unreachable(peers)
	c.Joining = r.db.KnownKeys.AddedAfter(time.Now().Add(-joiningTime))
	c.RejectedKeys, c.Rejection = r.db.KnownKeys.Rejected(), r.streams.Refusal()
	c.Paused, c.StoreProblem = r.db.Store.Paused(), r.StoreProblem()
	if c.StoreProblem != "" {
		c.Unstored = r.store.Unstored()
	}
	if r.clusterKeys.StoredID() != "" {
		c.UnknownKey = r.clusterKeys.UnconfirmedText()
	}
	if time.Since(r.cfg.Started) < lostLogTime {
		c.LostLog = r.db.Store.LostLog()
	}
	return c
}
