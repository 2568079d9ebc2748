package sites

import (
	"fmt"
	"io"
	"net"
	"net/http"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/cluster-tests/internal/harness"
	"github.com/edgeproxy/edgeproxy/internal/testkit/needs"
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
	t.Run("meanwhile, an h2c connection vanishes", func(t *testing.T) { testVanishedH2C(t, p, network) })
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

// testVanishedH2C: a firewall drops the connection to a backend, on which a stream is open. New requests get another
// connection, and the stream outlasts the outage.
func testVanishedH2C(t *testing.T, p *harness.POP, network *harness.Network) {
	ln, finish := harness.ListenAt(t, network.HostAddr()), make(chan struct{})
	app := &http.Server{Protocols: new(http.Protocols), Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/stream" {
			w.Header().Set("Peer", r.RemoteAddr)
			w.(http.Flusher).Flush()
			select {
			case <-finish:
			case <-r.Context().Done():
			}
		}
	})}
	app.Protocols.SetUnencryptedHTTP2(true)
	go app.Serve(ln)
	defer app.Close()
	harness.MustRunAt(t, p, "service add feed --http=h2c --mode tcp --listen :8090")
	harness.MustRunAt(t, p, "backend add feed-1 --app feed --region eu --addr %s --wait 60s", ln.Addr())
	site, impatient := fmt.Sprintf("http://%s:8090", network.Addr(0)), &http.Client{Transport: new(http.Transport), Timeout: 2 * time.Second}
	isServed := func() error {
		res, err := impatient.Head(site)
		if err == nil && res.StatusCode != http.StatusOK {
			return fmt.Errorf("status %s", res.Status)
		}
		return err
	}
	p.WaitFor(t, isServed)
	stream, err := (&http.Client{Transport: impatient.Transport}).Get(site + "/stream")
	if err != nil {
		t.Fatal(err)
	}
	defer stream.Body.Close()

	_, port, _ := net.SplitHostPort(stream.Header.Get("Peer"))
	network.Nft(t, 0, "table inet forgot {\n chain in {\n type filter hook input priority 0\n tcp dport "+port+" drop\n }\n}\n")
	if isServed() == nil {
		t.Fatal("the request has not used the connection of the stream")
	}
	p.WaitFor(t, isServed)
	network.Nft(t, 0, "delete table inet forgot\n")
	close(finish)
	if _, err := io.ReadAll(stream.Body); err != nil {
		t.Errorf("the stream was cut: %v", err)
	}
}
