package api

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/mesh/httproute"
)

// describeEndpoint says how a request reaches a backend with a Unix socket or TLS.
func describeEndpoint(b Backend, d *httproute.Decision) []string {
	if !mesh.HasEndpointPrefix(b.Addr) {
		return nil
	}
	host := hostHeaderOf(b)
	if slices.ContainsFunc(d.RequestHeaders, func(h httproute.Header) bool { return h.Name == "Host" }) {
		host = "of its route"
	}
	return []string{fmt.Sprintf("The request goes to %s, with the Host %s.", b.Addr, cmp.Or(host, "of the client"))}
}

// hostHeaderOf returns the name of a backend with TLS as the header Host has it, or "".
func hostHeaderOf(b Backend) string {
	host, _, _ := mesh.SplitEndpoint(b.Addr) // the POP has checked it
	host, isTLS := strings.CutPrefix(host, mesh.TLSPrefix)
	if !isTLS || host == b.IP || b.TLSName != "" {
		return b.TLSName
	}
	return strings.TrimPrefix(b.Addr, mesh.TLSPrefix)
}
