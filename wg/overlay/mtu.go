package overlay

import (
	"fmt"
	"net/netip"
	"strconv"
	"time"

	"github.com/edgeproxy/edgeproxy/api"
	"github.com/edgeproxy/edgeproxy/gossip/poplist"
	"github.com/edgeproxy/edgeproxy/gossip/poptags"
	"github.com/edgeproxy/edgeproxy/wg"
	"github.com/edgeproxy/edgeproxy/wg/device"
)

const (
	ethernetMTU = 1500
	wgOverhead  = 80 // of WireGuard over IPv6
	wgOverhead4 = 60 // over IPv4
	minMTU      = 1280
	mtuInterval = 10 * time.Second // between two checks of the routes to the other POPs
	mtuRaise    = time.Hour        // without a small path, until the MTU is raised again
)

// mtuOver returns the MTU of the overlay if the smallest network between POPs carries
// packets of this size. WireGuard pads packets to a multiple of 16 bytes.
func mtuOver(underlay int) int {
	if underlay == 0 || underlay >= wg.MTU+wgOverhead {
		return wg.MTU
	}
	return max((underlay-wgOverhead)&^15, minMTU)
}

// updateMTU sets the MTU of the device, unless the operator has. All POPs use the smallest
// network's, because a packet can go from any of them to any other.
func (o *Overlay) updateMTU(r Replication, alive []poplist.POP, now time.Time) error {
	if o.cfg.Explicit("wg_mtu") || now.Sub(o.mtuCheckedAt) < mtuInterval {
		return nil
	}
	var others []netip.Addr
	smallest := 0
	for _, x := range alive {
		if x.Addr.IsValid() {
			others = append(others, x.Addr)
		}
		if mtu, err := strconv.Atoi(x.Tags[poptags.MTU]); err == nil && mtu > 0 && (smallest == 0 || mtu < smallest) {
			smallest = mtu
		}
	}
	if len(others) == 0 {
		return nil
	}
	o.mtuCheckedAt = now
	before, own := o.MTUTag(), device.UnderlayMTU(others, o.cfg.WGInterface)
	// Linux forgets after ten minutes that a path takes less than its first interface.
	if lowest := int(o.underlayMTU.Load()); lowest > 0 && own > lowest && now.Sub(o.lowestMTUAt) < mtuRaise {
		own = lowest
	} else {
		o.lowestMTUAt = now
	}
	o.underlayMTU.Store(int64(own))
	if o.MTUTag() != before {
		r.UpdateTags()
	}
	if own > 0 && (smallest == 0 || own < smallest) {
		smallest = own
	}
	mtu := mtuOver(smallest)
	if mtu == o.device.MTU() {
		return nil
	}
	o.log.Info().Int("mtu", mtu).Int("network", smallest).Msg("setting the overlay MTU")
	return o.device.SetMTU(mtu)
}

// mtuProblemLocked names a peer whose network cannot carry the overlay's least MTU, or returns "". WireGuard in
// user space sends packets in batches, which Linux does not fragment.
func (o *Overlay) mtuProblemLocked(peers []api.WGPeerStatus) string {
	const text = "the network to %s has an MTU of %d, but the overlay needs %d, so large transfers crawl; " +
		"raise that MTU, set wg to kernel, or give the POPs a wg_endpoint outside that network"
	if isKnownToFit := o.underlayMTU.Load() >= minMTU+wgOverhead; isKnownToFit || o.mode == device.Kernel {
		return ""
	}
	for _, p := range peers {
		endpoint, err := netip.ParseAddrPort(p.Endpoint)
		if err != nil {
			continue
		}
		needed := minMTU + wgOverhead
		if endpoint.Addr().Unmap().Is4() {
			needed = minMTU + wgOverhead4
		}
		if mtu := device.UnderlayMTU([]netip.Addr{endpoint.Addr()}, o.cfg.WGInterface); mtu > 0 && mtu < needed {
			return fmt.Sprintf(text, p.Name, mtu, needed)
		}
	}
	return ""
}

// mtu returns the MTU of the overlay.
func (o *Overlay) mtu() int {
	o.mu.Lock()
	defer o.mu.Unlock()
	if o.device == nil {
		return o.cfg.WGMTU
	}
	return o.device.MTU()
}

// MTUTag returns the tag with the size of the largest packets that reach other POPs from
// here, or "" if those of Ethernet do.
func (o *Overlay) MTUTag() string {
	if own := o.underlayMTU.Load(); own > 0 && own < ethernetMTU {
		return strconv.Itoa(int(own))
	}
	return ""
}
