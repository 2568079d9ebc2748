package gossip

import (
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/gossip/memnet"
)

// TestRevokedKey: a peer whose stream is under a revoked key does not get the next keyring. A peer that
// accepts the next key connects again and gets it.
func TestRevokedKey(t *testing.T) {
	next := clusterKey(t, "Q")
	revoking := func(c *Config) {
		useKeyring(c)
		c.Revoked = func(id string) bool { return !c.Credentials.Accepts(id) }
	}
	bubble(t, memnet.Config{Latency: region}, "a b c", revoking, func(t *testing.T, l *lab) {
		l.startAll()
		a, b, c := l.pops["a"], l.pops["b"].cfg.Credentials, l.pops["c"].cfg.Credentials
		old := b.Keyring()
		if err := b.SetKeys(old, next); err != nil {
			t.Fatal(err)
		}
		if err := a.cfg.Credentials.SetKeyring(old.Replace(next, 1<<40)); err != nil {
			t.Fatal(err)
		}
		a.mesh.KeyringChanged()
		l.within(10*time.Second, "known to b", func() bool { return b.Keyring().Primary() == next })
		time.Sleep(time.Minute)
		if c.Keyring().Knows(next.ID()) || l.connected() != 2 {
			t.Errorf("c has the keys %v; %d ends of streams, want 2", c.Keyring(), l.connected())
		}
	})
}
