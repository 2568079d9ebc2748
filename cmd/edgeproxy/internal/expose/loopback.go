package expose

import (
	"fmt"
	"net"
	"strings"
	"time"

	"al.essio.dev/pkg/shellescape"
	"github.com/edgeproxy/edgeproxy/mesh"
)

// InspectPort finds out whether a port of 127.0.0.1 is open only at ::1, which some runtimes take for "localhost".
// Call it only on the machine of the POP.
func (r *Request) InspectPort() {
	host, port, _ := mesh.SplitEndpoint(r.Addr) // it was validated
	if host = strings.TrimPrefix(host, "https://"); host != "127.0.0.1" && host != "localhost" {
		return
	}
	if !accepts(fmt.Sprint("127.0.0.1:", port)) && accepts(fmt.Sprint("[::1]:", port)) {
		r.ipv6Addr = strings.Replace(r.Addr, host, "[::1]", 1)
	}
}

func accepts(addr string) bool {
	conn, err := net.DialTimeout("tcp", addr, time.Second)
	return err == nil && conn.Close() == nil
}

// warnOfIPv6 names the address that InspectPort has found. The plan does not use it, because it may be another program's.
func (p *Plan) warnOfIPv6() {
	if r := p.request; r.ipv6Addr != "" {
		p.warnf("nothing listens at %s, but a program listens at %s; if that is your app:\n  edgeproxy backend set %s --addr %s",
			r.Addr, r.ipv6Addr, shellescape.Quote(p.Backend), shellescape.Quote(r.ipv6Addr))
	}
}
