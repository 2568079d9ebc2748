package cache

import (
	"hash/maphash"
	"net/netip"
	"slices"
	"strings"
)

// maxSenderKeys limits the memory of a sighting.
const maxSenderKeys = 64

// sender identifies the visitor of a Sighting.
type sender struct {
	addr netip.Addr
	keys []uint32 // hashes of all its logins together, of its Authorization, and of each cookie
}

func senderOf(seen Sighting, seed maphash.Seed) sender {
	s := sender{addr: seen.Client}
	add := func(text string) {
		if text != "" && len(s.keys) < maxSenderKeys {
			s.keys = append(s.keys, uint32(maphash.String(seed, text)))
		}
	}
	logins := []string{"logins"}
	for _, name := range seen.Logins {
		logins = append(append(logins, name), seen.Request[name]...)
	}
	add(strings.Join(logins, "\n"))
	add(seen.Request.Get("Authorization"))
	for cookie := range strings.SplitSeq(strings.Join(seen.Request["Cookie"], ";"), ";") {
		add(strings.TrimSpace(cookie))
	}
	return s
}

// mayBe reports whether two requests may be from one visitor. Its other cookies can change at any time, as those for analytics do.
func (s sender) mayBe(other sender) bool {
	return s.addr == other.addr && slices.ContainsFunc(s.keys, func(key uint32) bool { return slices.Contains(other.keys, key) })
}
