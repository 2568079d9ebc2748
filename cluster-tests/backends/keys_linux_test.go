package backends

import (
	"bytes"
	"fmt"
	"io/fs"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/edgeproxy/edgeproxy/cluster-tests/internal/harness"
	"github.com/edgeproxy/edgeproxy/internal/testkit/needs"
	"golang.org/x/sync/errgroup"
)

// TestKeysHoldAtEveryPOP binds keys of each kind. Each later step begins with the mesh that the one before it has left.
func TestKeysHoldAtEveryPOP(t *testing.T) {
	needs.Declare(t, needs.Root, needs.Debian("nftables"))
	m := planKeyMesh(t, 3)
	m.start(t, 2)
	first, restarted, joined := m.POPs[0], m.POPs[1], m.POPs[2]
	rooms, tcp := m.addService(t, "rooms", "query:room", "--http"), m.addService(t, "tcp", "address", "")
	tools, shop := m.addService(t, "tools", "header:Session", "--http"), m.addService(t, "shop", "cookie:session", "--http")
	tools.addBackends(t, "tools", 1, 3)
	shop.addBackends(t, "shop", 1, 3)
	all := []sessions{beginBeforeScaleOut(t, rooms, newSecrets()), beginBeforeScaleOut(t, tcp, m.addClientAddresses(t))}
	expectNewKeys(t, m.running, 2*keyCount, func() {
		all = append(all, tools.assign(t, first, newSecrets()), shop.assign(t, restarted, newSecrets()))
	})
	expectAll := func(t *testing.T, pops ...*harness.POP) {
		for _, s := range all {
			s.expectAt(t, pops...)
		}
	}

	t.Run("keys of requests, addresses and assigned keys", func(t *testing.T) { expectAll(t, m.running...) })
	joined.Start(t)
	t.Run("a new POP has them when it is ready", func(t *testing.T) { expectAll(t, joined) })
	m.running = m.POPs
	restarted.Kill(t)
	restarted.Start(t)
	t.Run("a restarted POP has them when it is ready", func(t *testing.T) { expectAll(t, restarted) })
	t.Run("both sides agree after a partition", func(t *testing.T) { checkPartition(t, tools) })
	t.Run("no log or file has a key", func(t *testing.T) { checkSecrecy(t, m, rooms, tools, shop) })
}

// beginBeforeScaleOut binds keys while the service has one backend, and then adds two. So the hash alone would move most keys.
func beginBeforeScaleOut(t *testing.T, s *keyedService, values []string) (begun sessions) {
	s.addBackends(t, s.name, 1, 1)
	expectNewKeys(t, s.mesh.running, len(values), func() { begun = s.begin(t, s.mesh.POPs[0], values) })
	s.addBackends(t, s.name, 2, 3)
	return begun
}

func (m *keyMesh) addClientAddresses(t *testing.T) (addrs []string) {
	for i := range keyCount {
		addrs = append(addrs, m.network.Addr(100+i))
		m.network.AddHostAddr(t, addrs[i])
	}
	return addrs
}

// checkPartition binds keys on each side of a cut, and others on both sides. The streams end, so only the tables can tell of them.
func checkPartition(t *testing.T, s *keyedService) {
	m := s.mesh
	left, right := m.POPs[0], m.POPs[2]
	harness.WaitForMesh(t, m.POPs...)
	m.network.Cut(t, []int{0, 1}, []int{2})
	waitForAll(t, m.POPs[:2], func(p *harness.POP) error { return p.CheckMember(right.Node, "failed") })
	right.WaitFor(t, func() error { return right.CheckMember(left.Node, "failed") })
	var ofLeft, ofRight, later sessions
	expectNewKeys(t, m.POPs, 3*keyCount, func() {
		ofLeft, ofRight = s.assign(t, left, newSecrets()), s.assign(t, right, newSecrets())
		shared := newSecrets()
		s.begin(t, left, shared)
		later = s.assign(t, right, shared)
		m.network.Heal(t)
	})
	ofLeft.expectAt(t, m.POPs...)
	ofRight.expectAt(t, m.POPs...)
	for value, want := range later.backends { // an assigned key beats a first binding
		waitForAll(t, m.POPs, func(p *harness.POP) error {
			if got := s.backendOf(t, p, value); got != want {
				return fmt.Errorf("%s sends a key of both sides to %s, want %s", p.Node, got, want)
			}
			return nil
		})
	}
}

// checkSecrecy also lets requests fail, because a POP records more of those. It stops the POPs, so that the logs are complete.
func checkSecrecy(t *testing.T, m *keyMesh, services ...*keyedService) {
	for _, s := range services {
		r := s.request(m.POPs[0], "/fail", newSecret())
		r.Header.Set("Referer", r.URL.String()) // a browser repeats the query of its page there
		s.send(t, r)
	}
	m.POPs[0].ExpectLog(t, "/fail")
	for _, p := range m.POPs {
		expectNoSecretIn(t, p.Dir)
	}
	harness.StopAll(t, m.POPs...)
	for _, p := range m.POPs {
		expectNoSecretIn(t, p.Dir)
		if lines := p.Log.Lines(secretPrefix); len(lines) > 0 {
			t.Errorf("%d lines in the log of %s have a key, such as\n%s", len(lines), p.Node, lines[0])
		}
	}
}

func expectNoSecretIn(t *testing.T, dir string) {
	_ = filepath.WalkDir(dir, func(path string, entry fs.DirEntry, err error) error { // a running POP may delete a file
		if err == nil && entry.Type().IsRegular() {
			if body, _ := os.ReadFile(path); bytes.Contains(body, []byte(secretPrefix)) {
				t.Errorf("%s has a key", path)
			}
		}
		return nil
	})
}

// TestKeysBesideOtherOptions has a mesh with strict limits, and a service for each promise.
func TestKeysBesideOtherOptions(t *testing.T) {
	needs.Declare(t, needs.Root)
	m := planKeyMesh(t, 2, "EDGEPROXY_STRICT_LIMITS=on")
	m.start(t, 2)
	t.Run("strict limits split no room", func(t *testing.T) { checkStrictRooms(t, m) })
	t.Run("the cache keeps a canary apart", func(t *testing.T) { checkCachedCanary(t, m) })
	t.Run("a service without the option sends no bindings", func(t *testing.T) { checkNothingIsSent(t, m) })
}

// checkStrictRooms opens rooms whose two members come at once. They fill their backend, so one POP often has no right to it.
func checkStrictRooms(t *testing.T, m *keyMesh) {
	s := m.addService(t, "rooms", "query:room", "--http --hard 2")
	s.addBackends(t, "rooms", 1, 3)
	for room := range 20 {
		value, members := newSecret(), make([]*http.Response, len(m.POPs))
		var entering errgroup.Group
		for i, p := range m.POPs {
			entering.Go(func() (err error) { members[i], err = s.client.Do(s.request(p, "/hold", value)); return err })
		}
		if err := entering.Wait(); err != nil {
			t.Fatal(err)
		}
		if a, b := members[0].Header.Get("Server"), members[1].Header.Get("Server"); a != b || a == "" {
			t.Errorf("the members of room %d got %s from %q, and %s from %q", room, members[0].Status, a, members[1].Status, b)
		}
		for _, member := range members {
			member.Body.Close()
		}
		waitForAll(t, m.POPs, func(p *harness.POP) error { return checkIdle(p, members[0].Header.Get("Server")) })
	}
}

// checkIdle returns an error while a POP counts connections at a backend. A new key would skip it only at that POP.
func checkIdle(p *harness.POP, backend string) error {
	b, err := p.BackendInfo(backend)
	if err == nil && b.Connections > 0 {
		return fmt.Errorf("%s counts %d connections at %s", p.Node, b.Connections, backend)
	}
	return err
}

// checkCachedCanary asks for a cached page with keys of both apps. The percentages then change, but the bindings hold.
func checkCachedCanary(t *testing.T, m *keyMesh) {
	s := m.addService(t, "shop", "header:Session", "--http --cache")
	s.addBackends(t, "shop", 1, 1)
	s.addBackends(t, "canary", 1, 1)
	m.run(t, "service set shop --to shop=50,canary=50")
	values := append(newSecrets(), newSecrets()...)
	var begun sessions
	expectNewKeys(t, m.POPs, len(values), func() { begun = s.begin(t, m.POPs[0], values) })
	for _, to := range []string{"shop=50,canary=50", "shop=99,canary=1", "shop=1,canary=99"} {
		m.run(t, "service set shop --to %s", to)
		before, apps := s.pages.Load(), map[string]bool{}
		for _, p := range m.POPs {
			for value, want := range begun.backends {
				if got := s.send(t, s.request(p, "/page", value)); got != want {
					t.Fatalf("with --to %s, %s gives the page of %s to a key of %s", to, p.Node, got, want)
				}
				apps[want] = true
			}
		}
		if misses := int(s.pages.Load() - before); len(apps) != 2 || misses > len(values) {
			t.Fatalf("with --to %s, the keys have the backends %v, and %d of %d requests miss the cache", to, apps, misses, 2*len(values))
		}
	}
}

// checkNothingIsSent counts the bytes between the POPs while new clients come. A binding needs at least the bytes of its hash.
func checkNothingIsSent(t *testing.T, m *keyMesh) {
	const clients, hashBytes = 500, 8
	s, p := m.addService(t, "plain", "none", "--http"), m.POPs[0]
	s.addBackends(t, "plain", 1, 1)
	s.client = &http.Client{Timeout: harness.WaitTimeout, Transport: &http.Transport{}}
	defer s.client.CloseIdleConnections()
	rounds := 0
	bytesPerClient := func() float64 {
		sent := func() float64 { return p.Metric(t, "edgeproxy_peer_bytes_total", `"out"`) }
		before := sent()
		for i := range clients {
			s.backendOf(t, p, fmt.Sprintf("2001:db8:%x:%x::1", i, rounds))
		}
		rounds++
		return (sent() - before) / clients
	}
	harness.Eventually(t, harness.WaitTimeout, func() error { // on a stalled machine, the regular messages add up
		if got := bytesPerClient(); got >= hashBytes {
			return fmt.Errorf("without the option, the POP sends %.1f bytes for each client", got)
		}
		return nil
	})
	m.run(t, "service set plain --affinity-key address")
	if got := bytesPerClient(); got < hashBytes {
		t.Errorf("with the option, the POP sends %.1f bytes for each client, so this test does not see bindings", got)
	}
}

// TestKeysOfASinglePOP: no other POP has the table, so the old process must hand it over, also to and from the last release.
func TestKeysOfASinglePOP(t *testing.T) {
	needs.Declare(t, needs.Root)
	m := planKeyMesh(t, 1)
	p, released := m.POPs[0], harness.BuildLastRelease(t)
	p.Program = filepath.Join(t.TempDir(), "edgeproxy")
	installProgram(t, p, harness.Binary)
	m.start(t, 1)
	s := m.addService(t, "tools", "header:Session", "--http")
	s.addBackends(t, "tools", 1, 3)
	assigned := s.assign(t, p, newSecrets())
	for _, program := range []string{harness.Binary, released, harness.Binary} {
		installProgram(t, p, program)
		p.Upgrade(t)
		assigned.expectAt(t, p)
	}
	if strings.Contains(p.Log.String(), secretPrefix) {
		t.Error("the log has a key")
	}
}
