package replication

import (
	"net"
	"net/netip"
	"path/filepath"
	"testing"

	"github.com/edgeproxy/edgeproxy/config"
	"github.com/edgeproxy/edgeproxy/geo/steering"
	"github.com/edgeproxy/edgeproxy/gossip/identity"
	"github.com/edgeproxy/edgeproxy/gossip/membership"
	"github.com/edgeproxy/edgeproxy/gossip/poptags"
	"github.com/edgeproxy/edgeproxy/node/internal/replication/clusterkeys"
	"github.com/edgeproxy/edgeproxy/wg/overlay"
	"github.com/rs/zerolog"
)

// TestContinueFrom: when a replication is replaced, the tags differ only by the nonce, and are sent.
func TestContinueFrom(t *testing.T) {
	dir, log := t.TempDir(), zerolog.Nop()
	settings := &config.Config{
		DBPath: filepath.Join(dir, "routing.db"), WG: "off", WGNetworks: []netip.Prefix{netip.MustParsePrefix("fd50:ed9e::/48")},
		Anycast: []netip.Addr{netip.MustParseAddr("192.0.2.1")},
	}
	own, _, err := identity.LoadNode(filepath.Join(dir, "own.key"))
	if err != nil {
		t.Fatal(err)
	}
	keys, err := clusterkeys.Open(settings, "us", own, nil, log) // the keys do not change
	if err != nil {
		t.Fatal(err)
	}
	overlay, err := overlay.New(settings, "us", nil, log)
	if err != nil {
		t.Fatal(err)
	}
	streams, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer streams.Close()

	cfg := Config{Settings: settings, Overlay: overlay}
	before := newMembership(cfg, "1", keys, streams, log, log)
	before.SetState(steering.Failing)
	before.SetAnycast("faulty 7")
	after := newMembership(cfg, "2", keys, streams, log, log)
	after.continueFrom(before)
	tags := after.tags()
	if tags[poptags.State] != "failing" || tags[poptags.Anycast] != "faulty 7" || after.Anycast() != "faulty 7" || tags[membership.NonceTag] != "2" {
		t.Errorf("the tags are %v, want those from before with the new nonce", tags)
	}
	select {
	case <-after.tagsChanged:
	default:
		t.Error("the new nonce is not sent")
	}
}
