package backends

import (
	"io"
	"net"
	"net/http"
	"os"
	"testing"

	"github.com/edgeproxy/edgeproxy/cluster-tests/internal/harness"
	"github.com/edgeproxy/edgeproxy/internal/testkit/needs"
	"golang.org/x/sync/errgroup"
)

func TestKeysOutlastFaults(t *testing.T) {
	needs.Declare(t, needs.Time, needs.Root)
	m := planKeyMesh(t, 2)
	m.start(t, 2)
	t.Run("a stream follows its key", func(t *testing.T) { checkStreamFollows(t, m) })
	t.Run("a login in an upgrade keeps its backend", func(t *testing.T) { checkLoginsInUpgrade(t, m) })
}

// addBackend adds a backend with its own handler, and returns its listener.
func (s *keyedService) addBackend(t *testing.T, id string, handler http.HandlerFunc) net.Listener {
	ln, server := harness.ListenAt(t, s.mesh.network.HostAddr()), &http.Server{Handler: handler}
	server.SetKeepAlivesEnabled(false)
	go server.Serve(ln)
	t.Cleanup(func() { server.Close() })
	s.mesh.run(t, "backend add %s --app %s --region eu --pop= --addr %s", id, s.name, ln.Addr())
	return ln
}

// checkStreamFollows lets a backend refuse new connections. It keeps the open one, and no health check notices.
func checkStreamFollows(t *testing.T, m *keyMesh) {
	s, room := m.addService(t, "rooms", "query:room", "--http --end-connections down,drained"), newSecret()
	first := s.addBackend(t, "rooms-1", s.handler("rooms-1"))
	member, err := s.client.Do(s.request(m.POPs[0], "/hold", room))
	if err != nil {
		t.Fatal(err)
	}
	defer member.Body.Close()
	s.addBackends(t, "rooms", 2, 2)
	first.Close()
	s.backendOf(t, m.POPs[1], room)
	if _, err := io.ReadAll(member.Body); os.IsTimeout(err) {
		t.Error("the first member stays at the backend that its room has left")
	}
}

// checkLoginsInUpgrade holds the logins at one backend until the new process serves, and has two more.
func checkLoginsInUpgrade(t *testing.T, m *keyMesh) {
	s := m.addService(t, "shop", "header:Session", "--http")
	arrived, release := make(chan struct{}, 2*keyCount), make(chan struct{})
	s.addBackend(t, "shop-1", func(w http.ResponseWriter, r *http.Request) {
		if r.Header.Get("Assign") != "" {
			arrived <- struct{}{}
			select {
			case <-release:
			case <-r.Context().Done():
			}
		}
		s.handler("shop-1")(w, r)
	})
	assigned := sessions{s, map[string]string{}}
	var logins errgroup.Group
	for _, value := range newSecrets() {
		assigned.backends[value] = "shop-1"
		r := s.request(m.POPs[0], "/", "")
		r.Header.Set("Assign", value)
		logins.Go(func() error {
			res, err := s.client.Do(r)
			if err != nil {
				arrived <- struct{}{}
				return err
			}
			return res.Body.Close()
		})
		<-arrived
	}
	s.addBackends(t, "shop", 2, 3)
	m.POPs[0].Upgrade(t)
	expectNewKeys(t, m.POPs, keyCount, func() {
		close(release)
		if err := logins.Wait(); err != nil {
			t.Fatal(err)
		}
	})
	assigned.expectAt(t, m.POPs...)
}
