package poplist

import (
	"slices"

	"github.com/edgeproxy/edgeproxy/gossip/protocol"
)

// Protocol returns the number that the POP has announced, or 0 if its tags have none. For a POP that does not answer,
// it is the last known number. So call only a live POP too old.
func (p POP) Protocol() int { return protocol.OfTags(p.Tags) }

// Below returns the sorted names of the other POPs with a lower protocol. POPs that do not answer count, because they
// may come back. A missing POP whose tags this one has never seen does not count.
func (l *List) Below(number int) (names []string) {
	for _, p := range slices.Concat(l.Peers, l.Absent) {
		if p.Protocol() < number {
			names = append(names, p.Name)
		}
	}
	slices.Sort(names)
	return names
}

// LiveBelow returns the sorted names of the live peers whose protocol number is lower.
func (l *List) LiveBelow(number int) (names []string) {
	for _, p := range l.Alive {
		if p.Protocol() < number {
			names = append(names, p.Name)
		}
	}
	return names
}

// CanFlood reports whether the mesh is large, and all live POPs pass counts and affinity keys on. Those of 1.1 do not.
func (l *List) CanFlood() bool {
	return l.IsLarge && len(l.LiveBelow(protocol.Current)) == 0
}
