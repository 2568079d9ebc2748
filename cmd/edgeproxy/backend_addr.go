package main

import (
	"cmp"
	"net"
	"net/url"
	"strings"
)

// normalizeAddr turns http://host[:port][/] into host:port, which POPs of all versions understand.
// It leaves other values of --addr as they are. addr may be nil.
func normalizeAddr(addr *string) error {
	if addr == nil {
		return nil
	}
	rest, isHTTP := strings.CutPrefix(strings.TrimSpace(*addr), "http://")
	if !isHTTP {
		return nil
	}
	if strings.ContainsAny(strings.TrimSuffix(rest, "/"), "/?#@") { // not quoted, because it may have a password
		return usagef("--addr: the address has a path, a query or a user; give only http://host or http://host:port")
	}
	u, err := url.Parse("http://" + rest)
	if err != nil || u.Hostname() == "" {
		return usagef("--addr: %.80q is not http://host or http://host:port", *addr)
	}
	*addr = net.JoinHostPort(u.Hostname(), cmp.Or(u.Port(), "80"))
	return nil
}
