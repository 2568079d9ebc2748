package anycast_test

import (
	"context"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/edgeproxy/edgeproxy/geo/steering"
	"github.com/edgeproxy/edgeproxy/gossip/poplist"
	"github.com/edgeproxy/edgeproxy/gossip/poptags"
	"github.com/edgeproxy/edgeproxy/node/internal/anycast"
	"github.com/rs/zerolog"
)

// fakePOP stands for the POP, its addresses and its mesh.
type fakePOP struct {
	serves, retired atomic.Bool
	announced       bool
	tag             string
	peers           atomic.Pointer[poplist.List]
}

func (p *fakePOP) State() steering.State          { return steering.Ready }
func (p *fakePOP) Dead() map[string]bool          { return nil }
func (p *fakePOP) ServesApp(time.Time) bool       { return p.serves.Load() }
func (p *fakePOP) Retired() bool                  { return p.retired.Load() }
func (p *fakePOP) Announce() error                { p.announced = true; return nil }
func (p *fakePOP) Withdraw() error                { p.announced = false; return nil }
func (p *fakePOP) Announced() bool                { return p.announced }
func (p *fakePOP) POPs() *poplist.List            { return p.peers.Load() }
func (p *fakePOP) InMaintenance(name string) bool { return name == "sa-1" }
func (p *fakePOP) AnycastTag() string             { return p.tag }
func (p *fakePOP) SetAnycastTag(tag string)       { p.tag = tag }

// TestRun follows a POP that cannot serve for a while, and says so to the others.
func TestRun(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := &fakePOP{}
		p.serves.Store(true)
		p.peers.Store(&poplist.List{})
		now := func() time.Time { return time.UnixMilli(7) }
		a := anycast.NewAnnouncer(anycast.Config{Self: "us-1", Now: now}, p, p, p, zerolog.Nop())
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		go a.Run(ctx)
		want := func(when string, after time.Duration, announced bool, tag string) {
			t.Helper()
			synctest.Sleep(after)
			if a.Announced() != announced || p.announced != announced || p.tag != tag {
				t.Errorf("%s: announced %t, %t, tag %q; want %t, %q", when, a.Announced(), p.announced, p.tag, announced, tag)
			}
		}
		want("alone", 0, true, "on")
		p.serves.Store(false)
		want("without a backend", 3*time.Second, true, "faulty 7")
		p.peers.Store(&poplist.List{Peers: []poplist.POP{
			{Name: "eu-1", Alive: true, Tags: map[string]string{poptags.Anycast: "on"}},
			{Name: "sa-1", Alive: true, Tags: map[string]string{poptags.Anycast: "off"}},
		}})
		want("another POP announces it", 2*time.Second, false, "off")
		p.serves.Store(true)
		p.peers.Store(&poplist.List{})
		want("it was the last one", 3*time.Second, true, "on")
		p.retired.Store(true)
		cancel()
		want("taken over", 0, true, "on")
	})
}

func TestCutOffPOPWithdrawsWhileItServesNoApp(t *testing.T) {
	on := map[string]string{poptags.Anycast: "on"}
	silent := poplist.POP{Name: "eu-1", Tags: on}
	faulty := poplist.POP{Name: "eu-2", Alive: true, Tags: map[string]string{poptags.Anycast: "faulty 1"}}
	for name, c := range map[string]struct {
		pops  poplist.List
		keeps bool
	}{
		"one of three":                {poplist.List{Peers: []poplist.POP{silent, silent}}, false},
		"one of two":                  {poplist.List{Peers: []poplist.POP{silent}}, false},
		"after a restart":             {poplist.List{Absent: []poplist.POP{silent}}, false},
		"it hears most POPs":          {poplist.List{Peers: []poplist.POP{silent, faulty}}, true},
		"the other has stopped":       {poplist.List{Peers: []poplist.POP{silent}, Stopped: []string{"eu-1"}}, true},
		"the other is in maintenance": {poplist.List{Peers: []poplist.POP{{Name: "sa-1", Tags: on}}}, true},
		"the other has no address":    {poplist.List{Peers: []poplist.POP{{Name: "home"}}}, true},
	} {
		synctest.Test(t, func(t *testing.T) {
			p := &fakePOP{}
			p.peers.Store(&c.pops)
			a := anycast.NewAnnouncer(anycast.Config{Self: "us-1", Now: time.Now}, p, p, p, zerolog.Nop())
			go a.Run(t.Context())
			for _, serves := range []bool{true, false, true} {
				p.serves.Store(serves)
				if time.Sleep(15 * time.Second); a.Announced() != (serves || c.keeps) {
					t.Errorf("%s: serves %t, announced %t", name, serves, a.Announced())
				}
			}
		})
	}
}
