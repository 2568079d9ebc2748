package replication

import (
	"fmt"
	"net/netip"
	"slices"
	"time"

	"github.com/edgeproxy/edgeproxy/api"
	"github.com/edgeproxy/edgeproxy/config"
)

// lostLogTime is the time after the start for which a lost write-ahead log is a warning.
const lostLogTime = time.Hour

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

// lostLogWarnings returns a warning if the write-ahead log was lost before the start.
func (r *Replication) lostLogWarnings() []api.Warning {
	lost := r.db.Store.LostLog()
	if lost == "" || time.Since(r.cfg.Started) > lostLogTime {
		return nil
	}
	return []api.Warning{{Help: "lost-write-ahead-log", Text: r.db.Store.Path() + ": " + lost + "; repeat the last changes if they are missing", Command: "edgeproxy history"}}
}
