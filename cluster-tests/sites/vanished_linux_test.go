package sites

import (
	"fmt"
	"net"
	"net/http"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/cluster-tests/internal/harness"
	"github.com/edgeproxy/edgeproxy/internal/testaids/needs"
)

// TestVanishedClientLosesItsSlot: of two clients that do not read their endless downloads, one loses its network.
// The kernel alone would keep it for over ten minutes.
func TestVanishedClientLosesItsSlot(t *testing.T) {
	needs.Declare(t, needs.Root, needs.Time, needs.Debian("iproute2", "nftables"))
	m, network := harness.NewNetMesh(t, 1, "EDGEPROXY_APP=web")
	p, ln := m.POPs[0], harness.ListenAt(t, network.HostAddr())
	ended := make(chan string, 2)
	app := &http.Server{Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		for piece, err := make([]byte, 1<<20), error(nil); err == nil; {
			_, err = w.Write(piece)
		}
		ended <- r.URL.Path
	})}
	go app.Serve(ln)
	t.Cleanup(func() { app.Close() })
	harness.MustRunAt(t, p, "service add web --http --mode tcp --hard 2")
	harness.MustRunAt(t, p, "backend add web-1 --app web --region eu --addr %s --wait 60s", ln.Addr())
	paused := p.Connect(t, []byte("GET /paused HTTP/1.1\r\nHost: h\r\n\r\n"))
	defer paused.Close()
	phone := p.Connect(t, []byte("GET /phone HTTP/1.1\r\nHost: h\r\n\r\n"))
	defer phone.Close()
	p.WaitFor(t, func() error { return p.CheckConnections("web-1", 2) })

	const drop = "table inet lost {\n chain in {\n type filter hook input priority 0\n tcp sport %d tcp dport 8080 drop\n }\n}\n"
	network.Nft(t, 0, fmt.Sprintf(drop, phone.LocalAddr().(*net.TCPAddr).Port))
	select {
	case path := <-ended:
		if path != "/phone" {
			t.Errorf("%s has ended", path)
		}
	case <-time.After(5 * time.Minute):
		t.Fatal("the client that has vanished is still served")
	}
	p.WaitFor(t, func() error { return p.CheckConnections("web-1", 1) })
}
