package setup

import (
	"encoding/base64"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"net"
	"regexp"
	"strconv"
	"strings"
	"unicode"

	"github.com/edgeproxy/edgeproxy/gossip/identity"
	"github.com/edgeproxy/edgeproxy/internal/human"
)

// A token is a prefix and base64 of these bytes, followed by their CRC-32:
//
//	EPX1-  key, gossip port, sync port, host
//	EPX2-  key, flags, and for each POP: gossip port, sync port, length of the host, host
//
// Versions that know only the first format reject the second and say which version to install. So they
// cannot join a secured mesh as an open POP.
const (
	prefix1 = "EPX1-"
	prefix2 = "EPX2-"

	keyBytes    = 32
	portBytes   = 4 // two ports
	sumBytes    = 4
	maxHostName = 253
	flagSecure  = 1
)

// MaxSeeds is the number of POPs that a token can name.
const MaxSeeds = 3

var tokenFormat = regexp.MustCompile(`(?i)EPX[0-9]+-`)

var errDamaged = errors.New("the join token is not complete or has a wrong character: copy the whole token again")

// Token has what a machine needs to join a mesh. Its text is one word that can be copied to the next machine.
type Token struct {
	Key    string // the mesh's secret, in base64 as "edgeproxy keygen" prints it
	Seeds  []Seed // 1 to MaxSeeds
	Secure bool   // the mesh is secured
}

// Seed is a POP through which a machine can join.
type Seed struct {
	Host       string // IP address or name
	GossipPort uint16 // TCP and UDP
	SyncPort   uint16 // TCP
}

// String returns the address for the setting "join".
func (s Seed) String() string { return net.JoinHostPort(s.Host, strconv.Itoa(int(s.GossipPort))) }

// Encode returns the token as text, which contains the secret. It uses the first format if that can hold the token.
func (t Token) Encode() (string, error) {
	key, err := identity.ParseKey(t.Key)
	if err != nil {
		return "", err
	}
	prefix, data := prefix2, key.Gossip()
	switch {
	case t.Secure:
		data = append(data, flagSecure)
	case len(t.Seeds) > 1:
		data = append(data, 0)
	default:
		prefix = prefix1
	}
	for _, s := range t.Seeds {
		if s.Host == "" || len(s.Host) > maxHostName {
			return "", fmt.Errorf("%q is not a valid POP address", s.Host)
		}
		data = binary.BigEndian.AppendUint16(data, s.GossipPort)
		data = binary.BigEndian.AppendUint16(data, s.SyncPort)
		if prefix == prefix2 {
			data = append(data, byte(len(s.Host)))
		}
		data = append(data, s.Host...)
	}
	data = binary.BigEndian.AppendUint32(data, crc32.ChecksumIEEE(data))
	return prefix + base64.RawURLEncoding.EncodeToString(data), nil
}

// ParseToken reads a token as people paste it. It ignores line breaks, blanks, plain quotes and text before the
// token, such as the command.
func ParseToken(text string) (Token, error) {
	text, err := human.ReadSecret(text)
	if err != nil {
		return Token{}, fmt.Errorf("the join token %w", err)
	}
	text = strings.Map(func(r rune) rune {
		if unicode.IsSpace(r) || !unicode.IsPrint(r) || strings.ContainsRune("\"'`", r) {
			return -1
		}
		return r
	}, text)
	format := tokenFormat.FindStringIndex(text)
	if format == nil {
		return Token{}, fmt.Errorf("a join token begins with %s or %s: \"edgeproxy init\" prints it on a machine of the mesh", prefix1, prefix2)
	}
	prefix := strings.ToUpper(text[format[0]:format[1]])
	if prefix != prefix1 && prefix != prefix2 {
		return Token{}, errors.New("the join token is from another version of edgeproxy: install the version that the other machine has")
	}
	data, err := base64.RawURLEncoding.DecodeString(strings.TrimRight(text[format[1]:], "=."))
	n := len(data) - sumBytes
	if err != nil || n <= keyBytes+portBytes || binary.BigEndian.Uint32(data[n:]) != crc32.ChecksumIEEE(data[:n]) {
		return Token{}, errDamaged
	}
	t, rest := Token{Key: base64.StdEncoding.EncodeToString(data[:keyBytes])}, data[keyBytes:n]
	if prefix == prefix1 {
		t.Seeds = []Seed{decodeSeed(rest, rest[portBytes:])}
		return t, nil
	}
	for t.Secure, rest = rest[0]&flagSecure != 0, rest[1:]; len(rest) > 0; {
		if len(rest) <= portBytes || len(rest) <= portBytes+int(rest[portBytes]) || len(t.Seeds) == MaxSeeds {
			return Token{}, errDamaged
		}
		end := portBytes + 1 + int(rest[portBytes])
		t.Seeds, rest = append(t.Seeds, decodeSeed(rest, rest[portBytes+1:end])), rest[end:]
	}
	return t, nil
}

func decodeSeed(ports, host []byte) Seed {
	return Seed{Host: string(host), GossipPort: binary.BigEndian.Uint16(ports), SyncPort: binary.BigEndian.Uint16(ports[2:])}
}
