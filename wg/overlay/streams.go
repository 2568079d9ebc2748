package overlay

import (
	"context"
	"errors"
	"net"
	"net/netip"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/edgeproxy/edgeproxy/config"
	"github.com/edgeproxy/edgeproxy/gossip/poplist"
	"github.com/edgeproxy/edgeproxy/gossip/poptags"
	"github.com/edgeproxy/edgeproxy/internal/loops"
	"github.com/edgeproxy/edgeproxy/wg"
)

// Tag returns the tag with this POP's WireGuard key and port, or "" if the overlay is off.
// The port is "none" behind NAT. Other POPs need the tag until they have this POP's row: if record
// streams go through the overlay, the row itself arrives through it.
func (o *Overlay) Tag() string {
	key, _ := o.keys.public()
	if o.isOff() || key == (wg.Key{}) {
		return ""
	}
	port := strconv.Itoa(o.cfg.WGPort)
	if o.cfg.WGEndpoint != "" {
		port = o.cfg.WGEndpoint
	}
	return key.String() + "," + port
}

// popFromTag returns a POP as its tag describes it.
func (o *Overlay) popFromTag(x poplist.POP) (p wg.POP, ok bool) {
	key, at, found := strings.Cut(x.Tags[poptags.WG], ",")
	if !found || !config.IsNodeName(x.Name) || !config.IsRegion(string(x.Region)) {
		return p, false
	}
	p = wg.POP{Name: x.Name, Region: string(x.Region), Six: o.networks.POPSix(x.Name), Claimed: 1<<63 - 1}
	var err error
	if p.Key, err = wg.ParseKey(key); err != nil {
		return p, false
	}
	if at == "none" { // it sends the first packet
		return p, true
	}
	if port, err := strconv.ParseUint(at, 10, 16); err == nil && port > 0 {
		at = netip.AddrPortFrom(x.Addr, uint16(port)).String()
	}
	if p.Endpoint, err = parseEndpoint(at); err != nil {
		return p, false
	}
	return p, true
}

// expectTagKeys also accepts the key in a POP's tag if its row has another one. The new row
// may only arrive through the tunnel that needs this key.
func (o *Overlay) expectTagKeys(pops []wg.POP, peers []poplist.POP) {
	tags := make(map[string]wg.Key, len(peers))
	for _, x := range peers {
		if p, ok := o.popFromTag(x); ok {
			tags[x.Name] = p.Key
		}
	}
	for i := range pops {
		p := &pops[i]
		if key := tags[p.Name]; key != (wg.Key{}) && key != p.Key && p.Next == (wg.Key{}) {
			p.Next = key
		}
	}
}

// CarriesStreams reports whether record streams travel through the overlay.
func (o *Overlay) CarriesStreams() bool { return o.cfg.SyncOver == "overlay" }

// setStreamAddrs updates the addresses that record streams use in the overlay. POPs without
// an address in the overlay are reached outside.
func (o *Overlay) setStreamAddrs(roster wg.Roster, peers []poplist.POP) {
	if !o.CarriesStreams() {
		return
	}
	overlayAddrs := make(map[string]netip.Addr, len(roster.POPs))
	for _, p := range roster.POPs {
		if overlayAddrs[p.Name] = p.Six; o.noIPv6 != "" || !p.Six.IsValid() {
			overlayAddrs[p.Name] = p.Four
		}
	}
	addrs := make(map[string]string, len(peers))
	for _, x := range peers {
		addr := x.SyncAddr
		if addr == "" {
			continue
		}
		addrs[addr] = addr
		if a := overlayAddrs[x.Name]; a.IsValid() {
			_, port, _ := net.SplitHostPort(addr)
			addrs[addr] = net.JoinHostPort(a.String(), port)
		}
	}
	o.streamAddrs.Store(&addrs)
}

// errNoStreamAddr is returned until a peer's address in the overlay is known.
var errNoStreamAddr = errors.New("the other POP's overlay address is not known yet")

// DialPeer opens a record stream. It goes through the overlay if that is configured and the
// peer has an address there.
func (o *Overlay) DialPeer(ctx context.Context, addr string) (net.Conn, error) {
	if !o.CarriesStreams() {
		return o.direct.DialContext(ctx, "tcp", addr)
	}
	target, err := o.awaitStreamAddr(ctx, addr)
	switch {
	case err != nil:
		return nil, err
	case target != addr && o.inProcess.Load():
		return o.DialContext(ctx, "tcp", target)
	}
	return o.direct.DialContext(ctx, "tcp", target)
}

// awaitStreamAddr returns the address to dial for a peer's sync address. The membership knows a new peer
// a moment before the overlay does, so it waits for the next update.
func (o *Overlay) awaitStreamAddr(ctx context.Context, addr string) (string, error) {
	const pollInterval = 20 * time.Millisecond
	for began := time.Now(); ; {
		if addrs := o.streamAddrs.Load(); addrs != nil && (*addrs)[addr] != "" {
			return (*addrs)[addr], nil
		}
		if time.Since(began) > interval || !loops.Sleep(ctx, pollInterval) {
			return "", errNoStreamAddr
		}
	}
}

// streamListeners accept record streams in the overlay. The zero value is closed.
type streamListeners struct {
	replication Replication
	byAddr      map[netip.Prefix]streamListener
}

// streamListener accepts record streams at one address.
type streamListener struct {
	cancel context.CancelFunc
	ended  chan struct{} // closed when the last stream has ended
}

// stopTimeout is the time for record streams to end.
const stopTimeout = 5 * time.Second

// close ends all streams.
func (s *streamListeners) close() {
	s.closeExcept(nil)
	*s = streamListeners{}
}

// closeExcept ends the streams at all addresses but these. It does not wait for one that is stuck and never ends.
func (s *streamListeners) closeExcept(addrs []netip.Prefix) {
	deadline := time.Now().Add(stopTimeout)
	for addr, l := range s.byAddr {
		if slices.Contains(addrs, addr) {
			continue
		}
		delete(s.byAddr, addr)
		l.cancel()
		select {
		case <-l.ended:
		case <-time.After(time.Until(deadline)):
		}
	}
}

// acceptStreams accepts record streams at each of this POP's addresses in the overlay, as long as the
// device has it. A new POP gets its IPv4 address while streams and calls already use its IPv6 address.
func (o *Overlay) acceptStreams(ctx context.Context, r Replication) {
	if !o.CarriesStreams() {
		return
	}
	if o.streams.replication != r {
		o.streams.close()
		o.streams = streamListeners{replication: r, byAddr: map[netip.Prefix]streamListener{}}
	}
	o.streams.closeExcept(o.addrs)
	for _, addr := range o.addrs {
		if _, found := o.streams.byAddr[addr]; !found {
			o.streams.byAddr[addr] = o.listenForStreams(ctx, r, addr.Addr())
		}
	}
}

// listenForStreams starts a listener at addr. If it cannot listen there, it returns one that has ended.
func (o *Overlay) listenForStreams(ctx context.Context, r Replication, addr netip.Addr) streamListener {
	ctx, cancel := context.WithCancel(ctx)
	l := streamListener{cancel: cancel, ended: make(chan struct{})}
	ln, err := o.device.Listen(ctx, netip.AddrPortFrom(addr, r.StreamPort()))
	if err != nil { // a listener at 0.0.0.0 has the address already
		o.log.Debug().Err(err).Msg("cannot open a separate replication listener on this POP's overlay address")
		close(l.ended)
		return l
	}
	go func() {
		defer close(l.ended)
		if err := r.ServeStreams(ctx, ln); err != nil {
			o.log.Error().Err(err).Msg("replication listener in the overlay failed")
		}
	}()
	return l
}
