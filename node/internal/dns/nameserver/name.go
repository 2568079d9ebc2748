package nameserver

import (
	"fmt"
	"net/netip"
	"strings"

	"github.com/miekg/dns"
)

// Maximum sizes of a label and of a name in a packet, in bytes (RFC 1035). dns.IsDomainName
// also accepts some longer names with escapes, which no client can unpack.
const (
	maxLabelSize = 63
	maxNameSize  = 255
)

// label returns text as one label of a name. The label is in lower case and has the same
// escapes as names that package miekg/dns reads from packets (RFC 4343). It returns false if
// text is empty or too long.
func label(text string) (string, bool) {
	if text == "" || len(text) > maxLabelSize {
		return "", false
	}
	var b strings.Builder
	for i := range len(text) {
		switch c := text[i]; {
		case 'A' <= c && c <= 'Z':
			b.WriteByte(c + 'a' - 'A')
		case strings.IndexByte(`. '@;()"\`, c) >= 0:
			b.WriteByte('\\')
			b.WriteByte(c)
		case c < ' ' || c > '~':
			fmt.Fprintf(&b, "\\%03d", c)
		default:
			b.WriteByte(c)
		}
	}
	return b.String(), true
}

// forms returns the ways to write text in a name: as one label and, if it has dots, also as
// several labels. The last one is the one that most people write.
func forms(text string) (list []string) {
	if singleLabel, ok := label(text); ok {
		list = append(list, singleLabel)
	}
	if !strings.Contains(text, ".") {
		return list
	}
	var labels []string
	for part := range strings.SplitSeq(text, ".") {
		l, ok := label(part)
		if !ok {
			return list
		}
		labels = append(labels, l)
	}
	return append(list, strings.Join(labels, "."))
}

// wireLen returns the size of a name in a packet without compression, in bytes. An escape such as \. or
// \046 is one byte. The name must end with a dot.
func wireLen(name string) int {
	n := 1
	for i := 0; i < len(name); i++ {
		if n++; name[i] != '\\' {
			continue
		}
		if i++; i+2 < len(name) && '0' <= name[i] && name[i] <= '9' { // \DDD
			i += 2
		}
	}
	return n
}

// parent returns the name without its first label.
func parent(name string) string {
	next, end := dns.NextLabel(name, 0)
	if end {
		return "."
	}
	return name[next:]
}

const hexDigits = "0123456789abcdef"

// reverseName returns the name of an address's PTR records (RFC 1035, 3596).
func reverseName(a netip.Addr) string {
	if a = a.Unmap(); a.Is4() {
		b := a.As4()
		return fmt.Sprintf("%d.%d.%d.%d.in-addr.arpa.", b[3], b[2], b[1], b[0])
	}
	b := a.As16()
	name := make([]byte, 0, 4*len(b)+len("ip6.arpa."))
	for i := len(b) - 1; i >= 0; i-- {
		name = append(name, hexDigits[b[i]&15], '.', hexDigits[b[i]>>4], '.')
	}
	return string(append(name, "ip6.arpa."...))
}

// reverseZone returns the zone of a network's PTR records. The prefix length must be a multiple
// of 8.
func reverseZone(p netip.Prefix) string {
	perLabel := 8
	if p.Addr().Is6() {
		perLabel = 4
	}
	name := reverseName(p.Addr())
	for range (p.Addr().BitLen() - p.Bits()) / perLabel {
		name = parent(name)
	}
	return name
}
