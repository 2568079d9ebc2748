package overlay

import (
	"fmt"
	"time"

	"github.com/edgeproxy/edgeproxy/wg"
)

const (
	// handshakeTimeout is the time without a handshake after which a tunnel does not work.
	// With keepalives there is a handshake every two minutes.
	handshakeTimeout   = 4 * time.Minute
	firstHandshakeWait = 20 * time.Second // for the first handshake
	tunnelRetry        = time.Minute
)

// silentPeer is a POP that is alive but has no handshake.
type silentPeer struct {
	retryAt time.Time // when its peer is created again
	logged  bool
}

// restoreTunnels creates the peers of POPs again that are alive but had no handshake for
// too long. WireGuard rejects handshakes that are older than the last one, as a protection
// against replays. If the clock of a machine was set back, it would reject all of them
// until the clock has caught up.
func (o *Overlay) restoreTunnels(now time.Time) error {
	if now.Sub(o.peersCheckedAt) < interval {
		return nil
	}
	o.peersCheckedAt = now
	peers, err := o.device.Peers()
	if err != nil {
		return err
	}
	if err := o.fixDrift(peers); err != nil {
		return err
	}
	silent := map[wg.Key]bool{}
	for _, s := range peers {
		silent[s.Key] = s.Handshake.IsZero() || now.Sub(s.Handshake) > handshakeTimeout
	}
	alive := make(map[string]bool, len(o.roster.POPs))
	for _, p := range o.roster.POPs {
		alive[p.Name] = p.Alive
	}
	for _, p := range o.plan.Peers {
		if !silent[p.Key] || !alive[p.Name] || len(p.AllowedIPs) == 0 {
			delete(o.silentPeers, p.Key)
			continue
		}
		s := o.silentPeers[p.Key]
		if s == nil {
			o.silentPeers[p.Key] = &silentPeer{retryAt: now.Add(firstHandshakeWait)}
			continue
		}
		if now.Before(s.retryAt) {
			continue
		}
		if !s.logged {
			o.log.Warn().Str("peer", p.Name).Stringer("endpoint", p.Endpoint).Msg("no handshake with a live POP, recreating its WireGuard tunnel: check that UDP is open both ways and that no clock was set back")
		}
		s.retryAt, s.logged = now.Add(tunnelRetry), true
		if err := o.device.Configure([]wg.Change{{Peer: p, Remove: true}, {Peer: p, NewEndpoint: p.Endpoint.IsValid(), NewAllowedIPs: true, NewKeepalive: true}}); err != nil {
			return err
		}
	}
	return nil
}

// fixDrift reverts changes that another program, for example wg(8), made to the device's
// peers.
func (o *Overlay) fixDrift(peers []wg.Status) error {
	changes := wg.Drift(peers, o.plan)
	for _, c := range changes {
		o.log.Warn().Str("peer", c.Name).Stringer("key", c.Key).Msg("WireGuard peer was changed outside edgeproxy, restoring it")
	}
	return o.device.Configure(changes)
}

// tunnelProblems describes the tunnels without a handshake, for the API.
func (o *Overlay) tunnelProblems() (texts []string) {
	for _, p := range o.plan.Peers {
		if s := o.silentPeers[p.Key]; s != nil && s.logged {
			texts = append(texts, fmt.Sprintf("%s: the POP is alive, but there is no handshake: check that UDP is open both ways between %s and local port %d, and that no clock was set back", p.Name, p.Endpoint, o.device.Port()))
		}
	}
	return texts
}
