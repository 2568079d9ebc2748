package meshwide_test

import (
	"context"
	"errors"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/node/internal/meshwide"
	"github.com/edgeproxy/edgeproxy/proxy/route"
	"github.com/edgeproxy/edgeproxy/proxy/route/affinity"
	"github.com/edgeproxy/edgeproxy/proxy/route/escrow"
)

// pop is a POP that sends its messages straight to the other one.
type escrowPOP struct {
	t      *testing.T
	name   string
	router *route.Router
	client *meshwide.EscrowClient
	other  *escrowPOP
}

func (p *escrowPOP) RightsMesh() escrow.Mesh {
	return escrow.Mesh{Roster: []string{p.other.name}, Alive: map[string]uint64{p.other.name: 1}, Met: true}
}

func (p *escrowPOP) Send(peer, _ string, body []byte) {
	if peer != p.other.name {
		p.t.Errorf("message from %s to %s", p.name, peer)
	}
	go func() {
		if err := p.other.client.Receive(p.name, body); err != nil {
			p.t.Error(err)
		}
	}()
}

// connect reserves a connection with a backend, as the proxy does for a client.
func (p *escrowPOP) connect(ctx context.Context) error {
	for {
		c := p.router.Pick(route.Query{Waits: true}, nil, time.Now(), 1)
		switch {
		case c.Backend != nil:
			return nil
		case c.Lacks == "":
			return errors.New("no backend")
		}
		if err := p.client.Wait(ctx, c.Lacks, c.Urgent); err != nil {
			return err
		}
	}
}

func (p *escrowPOP) useBackend(id string) {
	p.router.Update(&mesh.Snapshot{Self: mesh.POP{Node: p.name}, Backends: mesh.NewBackends([]mesh.Backend{{ID: id, Healthy: true, Weight: 1, HardLimit: 2}}...)}, time.Now())
}

func startPOPs(t *testing.T, backend string) (us, eu *escrowPOP) {
	us, eu = &escrowPOP{t: t, name: "us"}, &escrowPOP{t: t, name: "eu"}
	us.other, eu.other = eu, us
	for _, p := range []*escrowPOP{us, eu} {
		p.router = route.NewRouter(affinity.NewAddresses(0, 0))
		p.router.Strict()
		p.useBackend(backend)
		p.client = meshwide.NewEscrowClient(p.name, 1, p.router, p)
	}
	var running sync.WaitGroup
	t.Cleanup(running.Wait)
	for _, p := range []*escrowPOP{us, eu} {
		running.Go(func() { p.client.Run(t.Context()) })
	}
	return us, eu
}

func TestReplicaThatAPOPLacksIsAFault(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		us, eu := startPOPs(t, "web@10.0.0.1")
		us.useBackend("web@10.0.0.2")
		for i, step := range []struct {
			ofEU   string
			faults int
		}{{"web@10.0.0.1", 0}, {"web@10.0.0.1", 1}, {"web@10.0.0.2", 0}} {
			eu.useBackend(step.ofEU)
			time.Sleep(15 * time.Second)
			if got := us.client.Faults(); len(got) != step.faults {
				t.Errorf("step %d: got %v, want %d faults", i, got, step.faults)
			}
		}
	})
}

// TestWait: a client gets a right, whichever POP grants it, and the POPs together have no more rights
// than the limit. Without a free right the client waits until its context ends.
func TestWait(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx := t.Context()
		us, eu := startPOPs(t, "web")
		waiting, stop := context.WithTimeout(ctx, time.Minute)
		defer stop()
		for _, p := range []*escrowPOP{us, eu} {
			if err := p.connect(waiting); err != nil {
				t.Fatalf("client of %s: %v", p.name, err)
			}
		}
		home, ofUS := us.client.Home("web")
		sameHome, ofEU := eu.client.Home("web")
		if home == "" || home != sameHome || ofUS != 1 || ofEU != 1 {
			t.Errorf("us has %d rights from %q, eu %d from %q; want one each from the same home", ofUS, home, ofEU, sameHome)
		}
		for _, p := range []*escrowPOP{us, eu} {
			waiting, stop := context.WithTimeout(ctx, 10*time.Second)
			if err := p.connect(waiting); !errors.Is(err, context.DeadlineExceeded) {
				t.Errorf("client of %s beyond the limit: %v", p.name, err)
			}
			stop()
		}
	})
}
