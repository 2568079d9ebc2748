package peers

import (
	"maps"
	"net/netip"
	"time"

	"github.com/edgeproxy/edgeproxy/gossip/poptags"
)

// maxRoster is the maximum number of expected POPs of each kind, ephemeral or not, that a Roster passes on. With the
// lost ones they fit into one message.
const maxRoster = 128

// Roster has known POPs for another POP. The membership tells a new POP only of those that answer.
type Roster struct {
	Expected map[string]peer `json:"expected,omitempty"`
	Lost     map[string]peer `json:"lost,omitempty"`
}

// Roster returns the expected and the lost POPs, without these names and without ephemeral POPs that have stopped.
func (k *Known) Roster(except []string) Roster {
	k.mu.Lock()
	expected, lost := maps.Clone(k.peers), maps.Clone(k.lost)
	k.mu.Unlock()
	for _, node := range except {
		delete(expected, node)
		delete(lost, node)
	}
	maps.DeleteFunc(expected, func(_ string, e peer) bool { return e.Stopped != "" && poptags.IsEphemeral(e.Tags) })
	return Roster{Expected: latestOfEachKind(expected, maxRoster), Lost: lost}
}

// Adopt adds those POPs of another POP's roster that are unknown here, and that accepts allows. They keep the time at
// which they were last seen, so their day does not begin anew. The next Update saves them.
func (k *Known) Adopt(roster Roster, accepts func(node string) bool, now time.Time) {
	expected := latestOfEachKind(validPeers(roster.Expected, accepts, now), maxRoster)
	lost := latestOfEachKind(validPeers(roster.Lost, accepts, now), maxLost)
	k.mu.Lock()
	defer k.mu.Unlock()
	k.addUnknownLocked(k.peers, expected)
	k.addUnknownLocked(k.lost, lost)
	k.updateNamesLocked()
}

func (k *Known) addUnknownLocked(to, from map[string]peer) {
	for node, e := range from {
		_, isExpected := k.peers[node]
		if _, isLost := k.lost[node]; !isExpected && !isLost {
			to[node] = e
		}
	}
}

// validPeers returns the entries from another POP that this one can use.
func validPeers(remote map[string]peer, accepts func(node string) bool, now time.Time) map[string]peer {
	valid := map[string]peer{}
	for node, e := range remote {
		_, err := netip.ParseAddrPort(e.Addr)
		fits := len(e.Addr)+len(e.Gossip.String())+len(e.Stopped) <= poptags.MaxSize && poptags.Size(e.Tags) <= poptags.MaxSize
		if err != nil || !fits || !accepts(node) {
			continue
		}
		if e.Seen.After(now) {
			e.Seen = now.UTC().Round(0)
		}
		e.Adopted, e.Notified = true, "" // Notified is about the other POP
		valid[node] = e
	}
	return valid
}
