package mesh

import (
	"crypto/sha256"
	"encoding/binary"
	"fmt"
	"math"
	"net/netip"
	"regexp"
	"strconv"
	"strings"
)

// KeyKind is the part of a connection or a request that has the key.
type KeyKind string

// The kinds. All but KeyAddress need HTTP.
const (
	KeyAddress KeyKind = "address"
	KeyHeader  KeyKind = "header"
	KeyQuery   KeyKind = "query"
	KeyCookie  KeyKind = "cookie"
	KeyPath    KeyKind = "path"
)

// KeyForms lists the values of the option.
const KeyForms = "address, header:NAME, query:NAME, cookie:NAME or path:N"

const maxSegment = 32

// The names of headers and cookies are tokens. Those of query parameters often have brackets, as in doc[id].
var (
	tokenPattern     = regexp.MustCompile("^[\\w!#$%&'*+.^`|~-]{1,128}$")
	parameterPattern = regexp.MustCompile(`^[\w.:\[\]$@~-]{1,128}$`)
)

// KeySource says where a key is. The zero value means that there is none.
type KeySource struct {
	Kind    KeyKind
	Name    string // of the header, the parameter or the cookie
	Segment int    // of the path, from 1
}

// ParseKeySource reads a value of the option. "" and "none" give the zero KeySource.
func ParseKeySource(text string) (KeySource, error) {
	kind, name, hasName := strings.Cut(text, ":")
	s, name := KeySource{Kind: KeyKind(strings.ToLower(strings.TrimSpace(kind)))}, strings.TrimSpace(name)
	switch {
	case !hasName && (s.Kind == "" || s.Kind == "none"):
		return KeySource{}, nil
	case !hasName && s.Kind == KeyAddress:
		return s, nil
	case (s.Kind == KeyHeader || s.Kind == KeyCookie) && tokenPattern.MatchString(name), s.Kind == KeyQuery && parameterPattern.MatchString(name):
		s.Name = name
		return s, nil
	case s.Kind == KeyPath:
		if s.Segment, _ = strconv.Atoi(name); s.Segment < 1 || s.Segment > maxSegment {
			return KeySource{}, fmt.Errorf("path needs the number of a segment from 1 to %d: with path:2, the key of /rooms/42/chat is 42", maxSegment)
		}
		return s, nil
	}
	return KeySource{}, fmt.Errorf("%.64q is not %s, with a name of up to 128 characters without blanks, as in query:room", text, KeyForms)
}

// String is the reverse of ParseKeySource.
func (s KeySource) String() string {
	switch s.Kind {
	case "", KeyAddress:
		return string(s.Kind)
	case KeyPath:
		return "path:" + strconv.Itoa(s.Segment)
	}
	return string(s.Kind) + ":" + s.Name
}

// IsInRequest reports whether the key is a part of an HTTP request.
func (s KeySource) IsInRequest() bool { return s.Kind != "" && s.Kind != KeyAddress }

// Hash returns what the POPs keep of a key: the first 8 bytes of its SHA-256. It is 0 only for "", which is no key.
// It must be the same in all later versions, and so must Score.
func Hash(value string) uint64 {
	if value == "" {
		return 0
	}
	sum := sha256.Sum256([]byte(value))
	return max(binary.BigEndian.Uint64(sum[:]), 1)
}

// HashAddress is Hash for a client's address, or 0 if that is invalid.
func HashAddress(client netip.Addr) uint64 { return Hash(string(client.AsSlice())) }

// Score ranks a backend for a key by weighted rendezvous hashing: the highest one gets it. So a key keeps its order of
// the other backends when one comes or goes.
func Score(hash uint64, backend string, weight float64) float64 {
	const fnvPrime = 0x100000001b3
	for i := range len(backend) {
		hash = (hash ^ uint64(backend[i])) * fnvPrime
	}
	hash = (hash ^ hash>>30) * 0xbf58476d1ce4e5b9 // the last steps of SplitMix64
	hash = (hash ^ hash>>27) * 0x94d049bb133111eb
	uniform := (float64((hash^hash>>31)>>12) + 0.5) / (1 << 52)
	return -weight / math.Log(uniform)
}
