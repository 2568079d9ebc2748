package simulation

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/gossip/identity"
	"github.com/edgeproxy/edgeproxy/internal/testkit/needs"
)

// A POP with another cluster key that knows all addresses cannot join, and does not disturb the
// mesh.
func TestWrongKeyStaysAlone(t *testing.T) {
	simulate(t, defaultNetwork, func(sim *simulation) {
		all := append([]*pop(nil), sim.startMesh(5)...)
		x := sim.addPOP("x")
		x.keyring = identity.NewKeyring(clusterKey(t, "Q"))
		for _, p := range all {
			x.knownPeers.addrs[p.name] = p.ip + ":7947"
		}
		x.start()
		x.write("mine", 1)
		var longest time.Duration
		for i := range 60 {
			longest = max(longest, sim.timeWrite(replicationTime, all[i%5], all))
			time.Sleep(time.Second)
		}
		inc := x.current.Load()
		if n := len(inc.pool.Members()); n != 1 {
			t.Errorf("x sees %d members", n)
		}
		if why := inc.pool.Waiting(); !strings.Contains(why, "do both POPs have the same cluster key?") {
			t.Errorf("x waits for %q", why)
		}
		for _, s := range inc.replicator.Peers() {
			if s.Connected || !strings.Contains(s.Err, identity.ErrNoCommonKey.Error()) {
				t.Errorf("x and %s: connected %v, %s", s.Node, s.Connected, s.Err)
			}
		}
		if _, ok := x.store.get(backend("probe-a")); ok || !fullyConnected(all) {
			t.Error("x has joined or received rows")
		}
		for _, p := range all {
			if _, ok := p.store.get(backend("mine")); ok || len(p.current.Load().pool.Members()) != 5 {
				t.Errorf("%s knows of x", p.name)
			}
		}
		t.Logf("a write took at most %v; x waits: %s", longest, inc.pool.Waiting())
	})
}

// The cluster key is changed while POPs write. One POP is off, and starts again before the old key
// is removed.
func TestKeyRotation(t *testing.T) {
	needs.Slow(t)
	simulate(t, defaultNetwork, func(sim *simulation) {
		all := sim.startMesh(5)
		a, e, running := all[0], all[4], all[:4]
		next := clusterKey(t, "Q")
		old := a.keys().Primary()
		e.stop()
		sim.waitFor(30*time.Second, "failed", func() bool { return failureCount(running) == 4 })

		var longest time.Duration
		step := func(what string, pops []*pop, change func(identity.Keyring) (identity.Keyring, error)) time.Duration {
			t.Helper()
			begin := time.Now()
			if err := a.current.Load().changeKeys(change); err != nil {
				t.Fatal(err)
			}
			a := time.Since(begin)
			took := a + sim.waitFor(5*time.Second, what, func() bool {
				for _, p := range pops {
					if !p.keys().Equal(all[0].keys()) {
						return false
					}
				}
				return true
			})
			for i := range 10 {
				longest = max(longest, sim.timeWrite(3*time.Second, pops[i%len(pops)], pops))
			}
			t.Logf("%s: the call took %v, all know after %v", what, a, took)
			return took
		}
		stamp := func() int64 { return a.current.Load().now() }
		step("add", running, func(r identity.Keyring) (identity.Keyring, error) { return r.Add(next, stamp()) })
		sim.waitFor(5*time.Second, "announced", func() bool { return len(a.withoutKey(next.ID())) == 0 })
		step("use", running, func(r identity.Keyring) (identity.Keyring, error) { return r.Use(next.ID(), stamp()) })
		time.Sleep(30 * time.Second) // all gossip uses the new key now
		failuresBefore := failureCount(all)

		e.join = nil // it has old addresses and only the old key
		e.start()
		knownAfter := sim.waitFor(10*time.Second, "known to e", func() bool { return e.keys().Equal(a.keys()) })
		joinedAfter := knownAfter + sim.waitFor(membershipTimeout, "joined", func() bool { return fullyConnected(all) && sameRows(all) })
		step("remove", all, func(r identity.Keyring) (identity.Keyring, error) { return r.Remove(old.ID(), stamp()) })
		for _, p := range all {
			if keys := p.keys().Live(); len(keys) != 1 || keys[0] != next {
				t.Errorf("%s accepts %v", p.name, keys)
			}
		}
		time.Sleep(30 * time.Second)
		if n := failureCount(all) - failuresBefore; n > 0 || !fullyConnected(all) {
			sim.logPOPs()
			t.Errorf("%d failures listed with the new key", n)
		}
		e.stop()
		e.start()
		sim.waitFor(membershipTimeout, "joined with only the new key", func() bool { return fullyConnected(all) && sameRows(all) })
		t.Logf("e knew the new key after %v and had joined after %v; a write took at most %v throughout", knownAfter, joinedAfter, longest)
	})
}

// A POP that was off until the old key was removed cannot join until it gets the new key.
func TestOffDuringRotation(t *testing.T) {
	simulate(t, defaultNetwork, func(sim *simulation) {
		all := sim.startMesh(3)
		a, c, running := all[0], all[2], all[:2]
		c.stop()
		next, old := clusterKey(t, "Q"), a.keys().Primary()
		for _, change := range []func(identity.Keyring) (identity.Keyring, error){
			func(r identity.Keyring) (identity.Keyring, error) { return r.Add(next, a.current.Load().now()) },
			func(r identity.Keyring) (identity.Keyring, error) { return r.Use(next.ID(), a.current.Load().now()) },
			func(r identity.Keyring) (identity.Keyring, error) { return r.Remove(old.ID(), a.current.Load().now()) },
		} {
			if err := a.current.Load().changeKeys(change); err != nil {
				t.Fatal(err)
			}
			sim.waitFor(5*time.Second, "known", func() bool { return running[1].keys().Equal(a.keys()) })
		}
		c.start()
		time.Sleep(time.Minute)
		if !sameRows(running) || fullyConnected(all) || len(c.current.Load().pool.Waiting()) == 0 {
			sim.logPOPs()
			t.Error("c joined with a key that was removed")
		}
		c.stop()
		var err error
		if c.keyring, _, err = c.keyring.Configure(next, time.Now().UnixMilli()); err != nil {
			t.Fatal(err)
		}
		c.start()
		took := sim.waitFor(membershipTimeout, "joined", func() bool { return fullyConnected(all) && sameRows(all) })
		for _, p := range all {
			if fmt.Sprint(p.keys().Live()) != fmt.Sprint([]identity.Key{next}) {
				t.Errorf("%s accepts %v", p.name, p.keys().Live())
			}
		}
		t.Logf("joined %v after it got the new key", took)
	})
}
