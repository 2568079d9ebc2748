package overlay

import (
	"cmp"
	"context"
	"net/netip"
	"sync"
	"time"

	"github.com/edgeproxy/edgeproxy/internal/loops"
	"github.com/edgeproxy/edgeproxy/wg"
	"github.com/edgeproxy/edgeproxy/wg/device"
)

const (
	echoInterval = 2 * time.Second
	echoTimeout  = 1500 * time.Millisecond
	echoWindow   = 32 // number of requests that the loss is calculated from; the number of bits in echo.lost
	maxEchoes    = 64
)

// echo is the result of the last ICMP echo requests to a neighbour in the overlay.
type echo struct {
	lost uint32 // one bit for each request, the last one lowest
	sent int    // at most echoWindow
	rtt  time.Duration
}

func (e *echo) add(rtt time.Duration, err error) {
	e.lost <<= 1
	e.sent = min(e.sent+1, echoWindow)
	if err != nil {
		e.lost |= 1
	} else {
		e.rtt = rtt
	}
}

// loss returns the share of requests without an answer.
func (e *echo) loss() float64 {
	n := 0
	for i := range e.sent {
		n += int(e.lost >> i & 1)
	}
	return float64(n) / float64(e.sent)
}

// runEchoes sends echo requests to all neighbours periodically until ctx ends.
func (o *Overlay) runEchoes(ctx context.Context) {
	ticker := loops.NewTicker(echoInterval)
	defer ticker.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-ticker.C:
		}
		d, targets := o.neighbours()
		var all sync.WaitGroup
		slots := make(chan struct{}, maxEchoes)
		for name, addr := range targets {
			slots <- struct{}{}
			all.Go(func() {
				defer func() { <-slots }()
				ctx, cancel := context.WithTimeout(ctx, echoTimeout)
				defer cancel()
				rtt, err := d.Ping(ctx, addr)
				o.mu.Lock()
				defer o.mu.Unlock()
				if o.echoes[name] == nil {
					o.echoes[name] = &echo{}
				}
				o.echoes[name].add(rtt, err)
			})
		}
		all.Wait()
	}
}

// neighbours returns the device and the addresses of the peers that have a tunnel to this
// POP, of the plain devices whose file lacks this POP, and of one POP behind a hub.
func (o *Overlay) neighbours() (*device.Device, map[string]netip.Addr) {
	o.mu.Lock()
	defer o.mu.Unlock()
	targets := map[string]netip.Addr{}
	r := o.replication.Load()
	if o.device == nil || r == nil {
		return nil, targets
	}
	peers, err := o.device.Peers()
	if err != nil {
		return nil, targets
	}
	names := o.peerNames()
	tunnels := make(map[string]bool, len(peers))
	for _, s := range peers { // skip peers that had no handshake yet: they are not lost packets
		name := names[s.Key]
		tunnels[name] = tunnels[name] || len(s.AllowedIPs) > 0 && !s.Handshake.IsZero()
	}
	add := func(name string, six, four netip.Addr) {
		if six.IsValid() && tunnels[name] && o.noIPv6 == "" {
			targets[name] = six
		} else if four.IsValid() && tunnels[name] {
			targets[name] = four
		}
	}
	list := (*r).POPs()
	for _, p := range o.roster.POPs {
		if list.Knows(p.Name) { // requests to a lost POP would wait for a handshake, in up to 8 MiB of buffers
			add(p.Name, p.Six, p.Four)
		}
	}
	for _, d := range o.roster.Devices {
		add(d.Name, d.Six, d.Four)
		if addr := cmp.Or(d.Four, d.Six); d.Unlisted && addr.IsValid() { // many gateways forward no IPv6
			targets[gatewayEcho(&d)] = addr
		}
	}
	far, _, _ := o.behindHubLocked()
	for _, addr := range far {
		targets["/"+addr.String()] = addr // no name has a slash
	}
	for name := range o.echoes {
		if _, still := targets[name]; !still {
			delete(o.echoes, name)
		}
	}
	return o.device, targets
}

// peerNames returns the names of the peers in the plan by key.
func (o *Overlay) peerNames() map[wg.Key]string {
	names := make(map[wg.Key]string, len(o.plan.Peers))
	for _, p := range o.plan.Peers {
		names[p.Key] = p.Name
	}
	return names
}

// kindOf returns whether a name belongs to a POP or a plain device, and its region.
func kindOf(r wg.Roster, name string) (kind, region string) {
	for _, p := range r.POPs {
		if p.Name == name {
			return "pop", p.Region
		}
	}
	for _, d := range r.Devices {
		if d.Name == name {
			return "peer", d.Region
		}
	}
	return "", ""
}
