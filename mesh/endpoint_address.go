package mesh

import (
	"cmp"
	"errors"
	"fmt"
	"math"
	"net/netip"
	"strconv"
	"strings"
)

// The prefixes of an address, and of the column wg_ip. An option would be a second row,
// and plain text would flow until it arrives.
const (
	SocketPrefix = "unix:"
	TLSPrefix    = "https://"
)

const (
	tlsPort    = 443
	socketPort = 1 // is not used, but the column needs a value
)

// HasEndpointPrefix reports whether an address or a value of wg_ip names a Unix socket or TLS.
func HasEndpointPrefix(addr string) bool {
	addr = strings.TrimSpace(addr)
	return isSocket(addr) || strings.HasPrefix(addr, TLSPrefix)
}

// isSocket reports whether an address names a Unix socket, and not a port of a host that is called unix.
func isSocket(addr string) bool {
	_, _, hasPort := splitHostPort(addr)
	return strings.HasPrefix(addr, SocketPrefix) && !hasPort
}

// SplitEndpoint returns the columns wg_ip and port for an address as people write it. Package mesh validates them.
func SplitEndpoint(addr string) (host string, port int64, err error) {
	addr = strings.TrimSpace(addr)
	switch {
	case isSocket(addr):
		return addr, socketPort, nil
	case hasPortAboveRange(addr):
		return "", 0, errors.New("the port is out of range: give 1 to 65535")
	case strings.HasPrefix(addr, TLSPrefix):
		return splitURL(addr)
	}
	host, port, ok := splitHostPort(addr)
	if !ok && strings.Contains(addr, "@") { // not quoted, because it may have a password
		return "", 0, errors.New("the address has a user; give only host:port, https://host or unix:PATH")
	}
	if !ok {
		return "", 0, fmt.Errorf("%.80q is not ip:port, host:port, https://host or unix:PATH, such as 10.50.1.1:8080, \"[fd00::1]:8080\" or unix:/run/shop/app.sock", addr)
	}
	return cmp.Or(host, "127.0.0.1"), port, nil
}

func hasPortAboveRange(addr string) bool {
	_, digits, _ := strings.CutLast(addr, ":")
	port, err := strconv.Atoi(digits)
	return err == nil && port > math.MaxUint16
}

func splitURL(addr string) (string, int64, error) {
	rest := strings.TrimSuffix(strings.TrimPrefix(addr, TLSPrefix), "/")
	if strings.ContainsAny(rest, "/?#@") { // not quoted, because it may have a password
		return "", 0, errors.New("the address has a path, a query or a user; give only https://host or https://host:port")
	}
	if !strings.Contains(rest, ":") || strings.HasSuffix(rest, "]") {
		rest += ":" + strconv.Itoa(tlsPort)
	}
	host, port, ok := splitHostPort(rest)
	if !ok || host == "" {
		return "", 0, fmt.Errorf("%.80q is not https://host or https://host:port", addr)
	}
	return TLSPrefix + host, port, nil
}

func splitHostPort(addr string) (host string, port int64, ok bool) {
	if a, err := netip.ParseAddrPort(addr); err == nil {
		return a.Addr().String(), int64(a.Port()), true
	}
	host, digits, _ := strings.Cut(addr, ":")
	n, err := strconv.ParseUint(digits, 10, 16)
	return host, int64(n), err == nil
}

// JoinEndpoint is the reverse of SplitEndpoint.
func JoinEndpoint(host, port string) string {
	if strings.HasPrefix(host, SocketPrefix) {
		return host
	}
	if name, isTLS := strings.CutPrefix(host, TLSPrefix); isTLS {
		return TLSPrefix + strings.TrimSuffix(JoinEndpoint(name, port), ":"+strconv.Itoa(tlsPort))
	}
	if strings.Contains(host, ":") {
		host = "[" + host + "]"
	}
	return host + ":" + port
}
