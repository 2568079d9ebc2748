package ratelimit

import (
	"maps"
	"net/netip"
	"slices"
	"time"

	"github.com/edgeproxy/edgeproxy/internal/loops"
)

// A ban and a lift have the time of their start. A lift ends the bans that began before it, also those that arrive
// later from a POP that has missed it.

// meshMillis is mesh time in milliseconds since 1970.
type meshMillis int64

func (t *Table) millisLocked(now time.Time) meshMillis {
	return meshMillis(now.Add(t.meshOffset).UnixMilli())
}

func (t *Table) sinceLocked(at meshMillis, now time.Time) time.Duration {
	return now.Add(t.meshOffset).Sub(time.UnixMilli(int64(at)))
}

// banLeftLocked returns the rest of a client's ban, or 0 if it has none.
func (t *Table) banLeftLocked(k key, now time.Time) time.Duration {
	if began, banned := t.bans[k]; banned {
		return max(k.limit.Ban-t.sinceLocked(began, now), 0)
	}
	return 0
}

// banLocked bans a client from now on. It returns false if the limit has no ban, or the POP has too many.
func (t *Table) banLocked(k key, now time.Time) bool {
	if k.limit.Ban == 0 || !t.addBanLocked(k, max(t.millisLocked(now), t.lastLiftLocked(t.lifts, k.client)+1)) {
		return false
	}
	if len(t.newBans) < maxBans { // a draining process reports none
		t.newBans = append(t.newBans, k)
	}
	loops.Wake(t.due)
	return true
}

// addBanLocked stores a ban, unless a later ban or lift is known, or there is no room.
func (t *Table) addBanLocked(k key, began meshMillis) bool {
	if known, exists := t.bans[k]; known >= began || !exists && len(t.bans) >= maxBans || t.lastLiftLocked(t.lifts, k.client) >= began {
		return false
	}
	t.bans[k] = began
	return true
}

// inheritBansLocked gives a changed limit the bans of its route, because operators tighten a limit during an attack.
func (t *Table) inheritBansLocked(limit *limitState) {
	for k, began := range t.bans {
		if k.limit != limit && k.limit.hasRouteOf(limit.SiteLimit) {
			delete(t.bans, k)
			t.bans[key{limit, k.client}] = began
		}
	}
}

// lastLiftLocked returns the time of the last of some known lifts that covers a client, or 0.
func (t *Table) lastLiftLocked(lifts map[netip.Prefix]meshMillis, client netip.Addr) (last meshMillis) {
	for _, bits := range t.liftLengths {
		last = max(last, lifts[netip.PrefixFrom(client, bits).Masked()])
	}
	return last
}

// Lift ends the bans of the clients in a network, and fills their buckets. It returns the number of bans, and the
// report that does the same at another POP.
func (t *Table) Lift(network netip.Prefix, now time.Time) (bans int, r Report) {
	t.mu.Lock()
	defer t.mu.Unlock()
	network = network.Masked()
	if client := t.clientLocked(network.Addr()); client.Bits() < network.Bits() {
		network = client
	}
	at := max(t.millisLocked(now), t.lifts[network]+1)
	for k, began := range t.bans {
		if network.Contains(k.client) && t.banLeftLocked(k, now) > 0 {
			bans, at = bans+1, max(at, began) // the clock of the POP that has banned it may be ahead
		}
	}
	r.Lifts = map[netip.Prefix]meshMillis{network: at}
	t.liftLocked(r.Lifts, now)
	return bans, r
}

// liftLocked applies those of some lifts that are valid and new, and returns them.
func (t *Table) liftLocked(lifts map[netip.Prefix]meshMillis, now time.Time) (added map[netip.Prefix]meshMillis) {
	added = map[netip.Prefix]meshMillis{}
	for network, at := range lifts {
		if network.IsValid() && at > t.lifts[network] && t.sinceLocked(at, now) > -maxAhead {
			added[network], t.lifts[network] = at, at
			if !slices.Contains(t.liftLengths, network.Bits()) {
				t.liftLengths = append(t.liftLengths, network.Bits())
			}
		}
	}
	if len(added) == 0 {
		return nil
	}
	maps.DeleteFunc(t.bans, func(k key, began meshMillis) bool { return began <= t.lastLiftLocked(added, k.client) })
	maps.DeleteFunc(t.buckets, func(k key, _ bucket) bool { return t.lastLiftLocked(added, k.client) > 0 })
	if excess := len(t.lifts) - maxLifts; excess > 0 {
		t.forgetLiftsLocked(slices.Sorted(maps.Values(t.lifts))[excess-1])
	}
	return added
}

// Limited is a client that a limit refuses now, or has refused since its bucket was last full.
type Limited struct {
	SiteLimit
	Client netip.Prefix
	Banned bool
	Wait   time.Duration // until its next request may pass
}

// Limited returns the limited clients, in no order.
func (t *Table) Limited(now time.Time) (all []Limited) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for k := range t.bans {
		if left := t.banLeftLocked(k, now); left > 0 {
			all = append(all, Limited{k.limit.SiteLimit, t.clientLocked(k.client), true, max(left, t.waitLocked(k.limit, t.buckets[k], now))})
		}
	}
	for k, b := range t.buckets {
		wait := t.waitLocked(k.limit, b, now)
		if (wait > 0 || b.refused && b.fullAt > now.Sub(t.start)) && t.banLeftLocked(k, now) == 0 {
			all = append(all, Limited{k.limit.SiteLimit, t.clientLocked(k.client), false, wait})
		}
	}
	return all
}
