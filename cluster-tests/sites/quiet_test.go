package sites

import (
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/api"
	"github.com/edgeproxy/edgeproxy/cluster-tests/internal/harness"
	"github.com/edgeproxy/edgeproxy/internal/testkit/needs"
)

// proxyListener takes only connections that begin with a PROXY header of version 2.
type proxyListener struct{ net.Listener }

func (l proxyListener) Accept() (net.Conn, error) {
	conn, err := l.Listener.Accept()
	if err != nil {
		return nil, err
	}
	var header [16]byte
	if io.ReadFull(conn, header[:]); string(header[7:11]) != "QUIT" {
		conn.Close()
	}
	io.CopyN(io.Discard, conn, int64(header[14])<<8|int64(header[15]))
	return conn, nil
}

func listenForPROXY(t *testing.T, dir string) (net.Listener, string) {
	ln, flags := listenByTCP(t, dir)
	return proxyListener{ln}, flags + " --proxy-protocol v2"
}

// TestOneFailedVisitorIsEnough: the checks of / begin and end the outage of each kind of endpoint, at the visitor's POP
// and behind others. An app whose home page is slow has no outage.
func TestOneFailedVisitorIsEnough(t *testing.T) {
	needs.Declare(t, needs.Time)
	dir := socketDir(t)
	m := harness.PlanMesh(t, 3, "EDGEPROXY_SOCKET_ROOTS="+dir, "EDGEPROXY_HTTP_ADDR=off",
		"EDGEPROXY_HEALTH_CHECK=tcp interval=30s timeout=30s", harness.LongConnectTimeout)
	front, far := m.POPs[0], m.POPs[2]
	front.Start(t) // alone, so that it gets the address
	addr := harness.FreeAddress(t)
	addSite := func(app, http string) {
		harness.MustRunAt(t, front, "service add %s --http=%s --mode tls-terminate --cert self-signed --listen %s --host %[1]s.test", app, http, addr)
	}
	addSite("slow", "1.1")
	harness.WaitForListener(t, addr)
	harness.StartAll(t, m.POPs[1:]...)
	harness.WaitForMesh(t, m.POPs...)
	visitor := harness.NewVisitor(t, addr, false)

	var isBroken atomic.Bool
	var tried sync.Map // the apps that have got a request of the POP
	var apps []string
	for _, kind := range append(slices.Clone(endpointKinds), endpointKind{"proxy", "", listenForPROXY}) {
		for i, p := range m.POPs {
			app, version, major := fmt.Sprint(kind.name, i), "1.1", 1
			if i == 1 && kind.name != "proxy" {
				version, major = "h2c", 2
			}
			ln, flags := kind.listen(t, dir)
			serveHTTP(t, ln, func(w http.ResponseWriter, r *http.Request) {
				if isOwnHost := r.Host == app+".test" || r.Host == originName; isBroken.Load() && isOwnHost && r.ProtoMajor == major {
					w.WriteHeader(http.StatusInternalServerError)
				} else if r.Header.Get("Edgeproxy-Check") != "" {
					tried.Store(app, true)
				}
			})
			addSite(app, version)
			harness.MustRunAt(t, front, "backend add %s --app %[1]s --pop %s %s", app, p.Node, flags)
			apps = append(apps, app)
		}
	}
	slowCheck := visitSlowApp(t, front, visitor)
	front.WaitFor(t, func() (err error) {
		for _, app := range apps {
			if _, isTried := tried.Load(app); !isTried {
				err = errors.Join(err, fmt.Errorf("%s has had no trial", app), visitor.Check("https://"+app+".test/", "", "200"))
			}
		}
		return err
	})
	isBroken.Store(true)
	for _, app := range apps {
		visitor.Expect(t, "https://"+app+".test/page", "", "500")
	}
	waitForFailingApps(t, far, apps)
	harness.WaitForWarning(t, front, true, "the checks of / fail at POP "+front.Node)
	isBroken.Store(false)
	waitForFailingApps(t, far, nil)
	select {
	case err := <-slowCheck:
		if err != nil {
			t.Errorf("the slow app: %v", err)
		}
	case <-time.After(2 * harness.WaitTimeout):
		t.Error("the slow app gets no check")
	}
}

// visitSlowApp lets an app whose home page takes 15 s serve one visitor and fail another. The channel gets nil if the
// POP's check then waits for the page.
func visitSlowApp(t *testing.T, p *harness.POP, visitor harness.Visitor) <-chan error {
	result := make(chan error, 100)
	addr := harness.StartWebApp(t, "slow", func(w http.ResponseWriter, r *http.Request) {
		switch r.URL.Path {
		case "/":
			harness.WaitUntil(r.Context(), time.Now().Add(15*time.Second))
		case "/odd":
			w.WriteHeader(http.StatusInternalServerError)
		}
		if r.UserAgent() == "edgeproxy-health" {
			result <- r.Context().Err()
		}
	})
	harness.MustRunAt(t, p, "backend add slow --app slow --pop %s --addr %s", p.Node, addr)
	p.WaitFor(t, func() error { return visitor.Check("https://slow.test/quick", "", "200") })
	go func() {
		for _, visit := range [][2]string{{"/", "200"}, {"/odd", "500"}} {
			if err := visitor.Check("https://slow.test"+visit[0], "", visit[1]); err != nil {
				result <- err
			}
		}
	}()
	return result
}

func waitForFailingApps(t *testing.T, p *harness.POP, apps []string) {
	t.Helper()
	harness.Eventually(t, 2*harness.WaitTimeout, func() error {
		failing := slices.DeleteFunc(p.Status(t).Warnings, func(w api.Warning) bool { return w.Help != "clients-fail" })
		if len(failing) != len(apps) {
			return fmt.Errorf("want warnings about %v, got %v", apps, failing)
		}
		return nil
	})
}
