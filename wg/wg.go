// Package wg plans the overlay: which POP has a WireGuard tunnel with which other POP or
// plain device, and which addresses are routed through each tunnel.
//
//	roster, problems := wg.Settle(pops, devices, networks, lastRoster)
//	plan := wg.Layout{Topology: wg.FullMesh, Networks: networks}.Plan("pop-sa", roster)
//	changes := wg.Diff(lastPlan, plan) // for package wg/device
//
// Every POP computes its own plan from the same records. The plans of two POPs agree if
// both have the same records and see the same POPs alive. WireGuard accepts a packet only
// from the peer whose allowed IPs contain its source address. So the plans route both
// directions between two POPs through the same hubs.
//
// The package only computes: it uses no interface, socket, file or clock, and needs no
// private key.
package wg

import (
	"cmp"
	"encoding/base64"
	"errors"
	"net/netip"
	"slices"
	"time"
)

const (
	// MTU is the default of wg-quick(8): 1,500 bytes less 80 bytes of overhead, which
	// WireGuard has over IPv6.
	MTU = 1420
	// Port is the default UDP port of POPs.
	Port = 51820
	// Keepalive is the interval of persistent keepalives, which keep NAT mappings open.
	// NATs drop a UDP mapping after 30 s at the earliest.
	Keepalive = 25 * time.Second
)

// Key is a Curve25519 public key. The zero Key means that there is none.
type Key [32]byte

// ParseKey parses a key in base64, as wg(8) prints it. A key of zeros is an error.
func ParseKey(text string) (k Key, err error) {
	raw, err := base64.StdEncoding.Strict().DecodeString(text)
	if err != nil || len(raw) != len(k) || len(text) != base64.StdEncoding.EncodedLen(len(k)) { // the decoder skips line breaks
		return k, errors.New("want a WireGuard key, 32 bytes in base64, as printed by \"wg pubkey\"")
	}
	copy(k[:], raw)
	if k == (Key{}) {
		return k, errors.New("an all-zero WireGuard key is invalid")
	}
	return k, nil
}

// String returns the key in base64, as wg(8) prints it, or "" for the zero Key.
func (k Key) String() string {
	if k == (Key{}) {
		return ""
	}
	return base64.StdEncoding.EncodeToString(k[:])
}

// Peer is one peer in the configuration of a device.
type Peer struct {
	Name       string // of the POP or the plain device
	Key        Key
	Endpoint   netip.AddrPort // invalid if the peer has no fixed address: it connects first and gets its replies there
	AllowedIPs []netip.Prefix // sorted, and no two peers have the same; none if the peer may only complete a handshake
	Keepalive  time.Duration  // 0 turns it off, as for peers without an endpoint, which send keepalives themselves
}

// Plan is the configuration that a POP's device should have.
type Plan struct {
	Addresses []netip.Prefix // of this POP, each with the prefix length of its network
	Routes    []netip.Prefix // networks behind plain devices, sorted
	Peers     []Peer         // sorted by key, without duplicates
	Forwards  bool           // whether this POP forwards packets between peers
}

// Change is an update of one peer of a device.
type Change struct {
	Peer
	Remove        bool // remove the peer; only Key is used
	NewEndpoint   bool // set the endpoint; otherwise the device keeps its own, because the peer may have roamed
	NewAllowedIPs bool // replace the allowed IPs
	NewKeepalive  bool
}

// Diff returns the changes that turn plan from into plan to. It leaves out peers that are
// the same in both. Removals come last, so that an address that moves between peers always
// has one.
func Diff(from, to Plan) []Change {
	var changes []Change
	old, i := from.Peers, 0
	var removals []Change
	for _, p := range to.Peers {
		for i < len(old) && old[i].Key.compare(p.Key) < 0 {
			removals = append(removals, Change{Name: old[i].Name, Key: old[i].Key, Remove: true})
			i++
		}
		if i == len(old) || old[i].Key != p.Key {
			changes = append(changes, Change{Peer: p, NewEndpoint: p.Endpoint.IsValid(), NewAllowedIPs: true, NewKeepalive: true})
			continue
		}
		c := Change{
			Peer:          p,
			NewEndpoint:   p.Endpoint.IsValid() && old[i].Endpoint != p.Endpoint,
			NewAllowedIPs: !slices.Equal(old[i].AllowedIPs, p.AllowedIPs),
			NewKeepalive:  old[i].Keepalive != p.Keepalive,
		}
		if c.NewEndpoint || c.NewAllowedIPs || c.NewKeepalive {
			changes = append(changes, c)
		}
		i++
	}
	for ; i < len(old); i++ {
		removals = append(removals, Change{Name: old[i].Name, Key: old[i].Key, Remove: true})
	}
	return append(changes, removals...)
}

// Drift returns the changes that restore plan on a device that another program has
// reconfigured. Existing peers keep their endpoints, because they may have roamed.
func Drift(current []Status, plan Plan) []Change {
	endpoints := make(map[Key]netip.AddrPort, len(plan.Peers))
	for _, p := range plan.Peers {
		endpoints[p.Key] = p.Endpoint
	}
	from := Plan{Peers: make([]Peer, len(current))}
	for i, s := range current {
		allowed := slices.Clone(s.AllowedIPs)
		slices.SortFunc(allowed, comparePrefix)
		from.Peers[i] = Peer{Key: s.Key, Endpoint: endpoints[s.Key], AllowedIPs: allowed, Keepalive: s.Keepalive}
	}
	slices.SortFunc(from.Peers, func(a, b Peer) int { return a.Key.compare(b.Key) })
	return Diff(from, plan)
}

func (k Key) compare(other Key) int { return slices.Compare(k[:], other[:]) }

func comparePrefix(a, b netip.Prefix) int {
	return cmp.Or(a.Addr().Compare(b.Addr()), cmp.Compare(a.Bits(), b.Bits()))
}

// keepalive returns the keepalive interval for a peer: 0 if it has no endpoint.
func keepalive(endpoint netip.AddrPort) time.Duration {
	if !endpoint.IsValid() {
		return 0
	}
	return Keepalive
}

// Status is the state of a peer as the device reports it.
type Status struct {
	Key        Key
	Endpoint   netip.AddrPort
	AllowedIPs []netip.Prefix
	Handshake  time.Time // time of the last one, or zero
	Sent       int64     // bytes
	Received   int64
	Keepalive  time.Duration
}
