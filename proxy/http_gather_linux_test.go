package proxy

import (
	"context"
	"net"
	"net/http"
	"strconv"
	"strings"
	"syscall"
	"testing"

	"golang.org/x/sys/unix"
)

// TestArrivedResponseLeavesInOneWrite counts packets: on loopback a write is one. A busy machine can split a response,
// so the test waits for one that it has not split.
func TestArrivedResponseLeavesInOneWrite(t *testing.T) {
	if raceEnabled {
		t.Skip("with the race detector, a write can take longer than maxGatherTime")
	}
	eachProto(t, func(t *testing.T, proto string) {
		page, service := strings.Repeat("x", 24<<10), site("web")
		service.Buffer = true
		app := webBackend(t, "a", func(w http.ResponseWriter, r *http.Request) {
			w.Header().Set("Content-Length", strconv.Itoa(len(page)))
			saying(page)(w, r)
		})
		r := startSites(t, setup{targets: []target{app}, quiet: true}, service)
		var conn net.Conn = dial(t, r.addr)
		b := r.browser(t, proto)
		b.transport.DialContext = func(context.Context, string, string) (net.Conn, error) { return conn, nil }
		socket, _ := conn.(syscall.Conn).SyscallConn()
		var packets uint32
		eventually(t, "a response is one packet", func() bool {
			before := packets
			b.get(t, "/").expect(t, 200, page)
			_ = socket.Control(func(fd uintptr) {
				info, _ := unix.GetsockoptTCPInfo(int(fd), unix.IPPROTO_TCP, unix.TCP_INFO)
				packets = info.Data_segs_in
			})
			return packets == before+1
		})
	})
}
