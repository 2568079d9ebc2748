package proxy

import (
	"bufio"
	"bytes"
	"errors"
	"fmt"
	"net"
	"net/netip"

	proxyproto "github.com/pires/go-proxyproto"
)

// maxHeader limits a version 2 header with its TLVs. The addresses take at most 216
// bytes; load balancers add a few hundred.
const maxHeader = 4096

var (
	errNoHeader   = errors.New("no PROXY header: the client's address is in EDGEPROXY_TRUSTED_PROXIES, so it must send a PROXY header")
	errLongHeader = fmt.Errorf("PROXY header longer than %d bytes", maxHeader)
)

var signatureV2 = []byte("\r\n\r\n\x00\r\nQUIT\n")

// headerLength returns the length of the PROXY header at the beginning of b
// (haproxy.org/download/2.6/doc/proxy-protocol.txt), or 0 if more bytes are needed.
func headerLength(b []byte) (int, error) {
	switch {
	case bytes.HasPrefix(b, signatureV2[:min(len(b), len(signatureV2))]):
		if len(b) < 16 {
			return 0, nil
		}
		n := 16 + int(b[14])<<8 + int(b[15])
		if n > maxHeader {
			return 0, errLongHeader
		}
		if n > len(b) {
			n = 0
		}
		return n, nil
	case bytes.HasPrefix(b, []byte("PROXY ")[:min(len(b), 6)]):
		const longest = 107 // of version 1, CR LF included
		if i := bytes.IndexByte(b[:min(len(b), longest)], '\n'); i >= 0 {
			return i + 1, nil
		}
		if len(b) >= longest {
			return 0, errLongHeader
		}
		return 0, nil
	}
	return 0, errNoHeader
}

// headerAddrs are the addresses in a PROXY header: the client's, and the one that it connected to.
type headerAddrs struct{ src, dst netip.AddrPort }

// parseHeader returns the addresses in a complete header. They are zero if the header
// names none (LOCAL, UNKNOWN, UNSPEC, a Unix socket).
func parseHeader(b []byte) (headerAddrs, error) {
	// PROXY with family UNSPEC is legal ("the receiver should ignore addresses"), but
	// the library refuses it.
	if len(b) >= 16 && b[0] == '\r' && b[12] == 0x21 && b[13]>>4 == 0 {
		return headerAddrs{}, nil
	}
	b = unifyFamilies(b)
	h, err := proxyproto.Read(bufio.NewReaderSize(bytes.NewReader(b), len(b)))
	if err != nil {
		return headerAddrs{}, err
	}
	if h.Command.IsLocal() || h.TransportProtocol.IsUnspec() {
		return headerAddrs{}, nil
	}
	src, ok := h.SourceAddr.(*net.TCPAddr)
	dst, alsoOK := h.DestinationAddr.(*net.TCPAddr)
	if !ok || !alsoOK || src == nil || dst == nil {
		return headerAddrs{}, nil
	}
	return headerAddrs{src.AddrPort(), dst.AddrPort()}, nil
}

// unifyFamilies converts a version 1 header with an IPv4 and an IPv6 address into one with two IPv6
// addresses. It returns any other header unchanged. nginx writes such mixed headers if it has the
// client's address from a header itself; the keyword then matches the client's address.
func unifyFamilies(b []byte) []byte {
	line, ok := bytes.CutSuffix(b, []byte("\r\n"))
	words := bytes.Split(line, []byte(" "))
	if !ok || len(words) != 6 {
		return b
	}
	src, srcErr := netip.ParseAddr(string(words[2]))
	dst, dstErr := netip.ParseAddr(string(words[3]))
	keyword := "TCP6"
	if src.Is4() {
		keyword = "TCP4"
	}
	if srcErr != nil || dstErr != nil || src.Is4() == dst.Is4() || src.Zone()+dst.Zone() != "" || string(words[1]) != keyword {
		return b
	}
	mapped := func(a netip.Addr) netip.Addr { return netip.AddrFrom16(a.As16()) }
	return fmt.Appendf(nil, "PROXY TCP6 %s %s %s %s\r\n", mapped(src), mapped(dst), words[4], words[5])
}

// scanHeader parses the header at the beginning of b. It returns length 0 and no error
// if the header is incomplete.
func scanHeader(b []byte) (from headerAddrs, length int, err error) {
	if len(b) == 0 {
		return from, 0, nil
	}
	if length, err = headerLength(b); length > 0 {
		from, err = parseHeader(b[:length])
	}
	return from, length, err
}
