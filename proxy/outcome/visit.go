package outcome

import (
	"cmp"
	"math/bits"
	"net/netip"
	"strings"
	"time"
)

// Grade is how a visitor has fared.
type Grade uint8

const (
	Good     Grade = iota
	Intended       // a refusal that the operator wants, such as status 410
	Refused        // a status 4xx or a refused connection; a share of these can be usual
	Broken         // a status 5xx, a cut answer or a loop
)

// Symptom describes the answer that a visitor has got.
type Symptom struct {
	Outcome Outcome // Served for a refusal of the app, Stranger for one of the POP, NoData if the client has given up
	Status  int     // 0 for a connection
	App     string  // that the request was for: the site, or the target of a route
}

// The reasons of failures that only their status shows.
const ByApp, ByPOP, GaveUp = "app_status", "pop_status", "gave_up"

var statusCauses = map[string]string{
	ByApp: "the app answers", ByPOP: "a route or the POP answers", GaveUp: "the clients give up before the app responds",
}

// Reason returns the name of a failure, for Cause.
func (s Symptom) Reason() string {
	switch s.Outcome {
	case Served, Cached:
		return ByApp
	case Stranger:
		return ByPOP
	case NoData:
		return GaveUp
	}
	return s.Outcome.String()
}

// Visit is a request to a site, a refused connection, or with the outcome Handshake a good or failed TLS handshake.
type Visit struct {
	Symptom
	Grade              Grade
	BackendApp         string // of the backend that got the request; "" if none did
	Time               time.Time
	Client             netip.Addr
	Host, Method, Path string // a handshake has only a host
	HasQuery, HasLogin bool
	IsAsset            bool          // a page of the site has asked for it as a script or a style sheet
	IsHome             bool          // a backend has responded to GET /
	Took               time.Duration // until the header of the response
}

// showsFault reports whether a request has failed, other than by a password or a client rule.
func (v *Visit) showsFault() bool {
	isKeptOut := v.Status == needsLogin || v.Outcome.isRefusal()
	return v.Grade >= Refused && !isKeptOut
}

// missingAssets follows the scripts and style sheets that were not found since the last one was served.
type missingAssets struct {
	first   uint64 // the hash of its path
	several bool
}

// add reports whether the asset is one of several that are missing. Many sites work well without a single one.
func (m *missingAssets) add(v *Visit, hash uint64) bool {
	if v.Grade == Good {
		*m = missingAssets{}
	} else if v.Status == notFound {
		m.first = cmp.Or(m.first, hash)
		m.several = m.several || hash != m.first
	}
	return v.Status == notFound && m.several
}

// ballot is a visit as its places see it.
type ballot struct {
	Symptom
	Grade  Grade
	client uint16
	known  bool // its path was served before

	lacksAssets bool   // see missingAssets
	app         string // that of the backend, or else the one that the request was for
	began       time.Time
}

// clientID returns a short hash of the address, or with IPv6 of its network. It is never 0.
func (v *Visit) clientID() uint16 {
	addr := v.Client.Unmap()
	if addr.Is6() {
		addr = netip.PrefixFrom(addr, 64).Masked().Addr()
	}
	return max(uint16(hashOf(addr)>>16), 1)
}

// pathHash returns the same hash at all POPs. The home page is expected at every host.
func (v *Visit) pathHash() (hash uint64) {
	parts := [...]string{v.Method, v.Path, "", "", ""}
	if v.Path != "/" {
		parts[2] = v.Host
	}
	if v.HasQuery {
		parts[3] = "?"
	}
	if v.HasLogin {
		parts[4] = "@"
	}
	for _, s := range parts {
		for i := range min(len(s), 256) {
			hash = (hash ^ uint64(s[i])) * 1099511628211 // FNV-1a
		}
	}
	high, low := bits.Mul64(hash, 0x9e3779b97f4a7c15)
	return high ^ low
}

// otherPaths is the place of the paths whose first segment is no word.
const otherPaths = "/*"

// segments returns the path up to the end of its first segment, and of its second one if that is a word.
func segments(path string) (first, both string) {
	one, rest, _ := strings.Cut(strings.TrimPrefix(path, "/"), "/")
	if !strings.HasPrefix(path, "/") || !isWord(one) {
		return otherPaths, ""
	}
	if two, _, _ := strings.Cut(rest, "/"); two != "" && isWord(two) {
		both = path[:len(one)+len(two)+2]
	}
	return path[:len(one)+1], both
}

// isWord reports whether a segment looks like neither an ID nor a secret, so that a warning can show it.
func isWord(s string) bool {
	for i := range len(s) {
		c := s[i]
		isVersion := c-'0' < 10 && i > 0 && i == len(s)-1
		if i >= 24 || (c|0x20)-'a' >= 26 && c != '-' && c != '_' && c != '.' && !isVersion {
			return false
		}
	}
	return true
}

// pathSet is a Bloom filter of about the latest 5,000 paths. It never fills up, because each bucket has two
// generations and drops the older one.
type pathSet [1024][2]uint64

const fullBucket = 24 // bits

func (s *pathSet) bucket(hash uint64) (bucket *[2]uint64, mask uint64) {
	for i := range 8 {
		mask |= 1 << (hash >> (6 * i) & 63)
	}
	return &s[hash>>54], mask
}

// touch reports whether the set has a path. If so, or if add is true, it becomes one of the latest.
func (s *pathSet) touch(hash uint64, add bool) (has bool) {
	b, mask := s.bucket(hash)
	if b[0]&mask == mask {
		return true
	}
	if has = b[1]&mask == mask; has || add {
		if bits.OnesCount64(b[0]) >= fullBucket {
			b[0], b[1] = 0, b[0]
		}
		b[0] |= mask
	}
	return has
}

// merge adds the paths of another set, as far as there is room.
func (s *pathSet) merge(other *pathSet) {
	for i := range s {
		for age, word := range other[i] {
			if word |= s[i][age]; bits.OnesCount64(word) < fullBucket+8 {
				s[i][age] = word
			}
		}
	}
}
