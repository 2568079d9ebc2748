package lab

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"time"
)

// The crowd of a rush has its own network and region, so it prefers one backend at every POP. Other clients
// avoid that backend, because its region has no position.
const (
	rushNetwork = "198.18.0.0/16"
	rushRegion  = "venue"
	rushBackend = "tickets"
	rushLimit   = 24 // below crowdSize
	rushMargin  = 6  // a POP whose load report is late can still use its old share
)

// rushCrowd is the clients of one rush. Those that reach rushBackend stay connected, so that their number is
// the number of slots in use.
type rushCrowd struct {
	lastAddr netip.Addr

	mu        sync.Mutex
	admitted  map[*pop][]*lineConn
	elsewhere int // served by other backends
	errs      []error
}

// rush sends more clients to one backend than its hard limit allows, through all POPs. It checks that
// the POPs fill the limit together and keep it, and that each of them knows the sum.
// The POPs take turns, because simultaneous claims can overshoot a shared limit.
func (s *scenario) rush(ctx context.Context) (string, error) {
	if s.partition != nil {
		return "", errors.New("a limit is not exact in a partition: reconnect the POP first")
	}
	if err := s.addRushBackend(ctx); err != nil {
		return "", err
	}
	pops := s.testbed.allPOPs()
	s.say("a crowd rushes to %s through each POP in turn; they share its hard limit of %d", rushBackend, rushLimit)
	crowd := &rushCrowd{lastAddr: netip.MustParsePrefix(rushNetwork).Addr(), admitted: map[*pop][]*lineConn{}}
	var took, longest time.Duration
	var loadErr error
	// A client goes elsewhere if its POP needs too long to get a slot, so a slow machine may need several rounds.
	_, fillErr := waitUntil(ctx, maxWait, func() bool {
		for _, p := range pops {
			crowd.sendWave(ctx, p, crowdSize/len(pops))
			if took, loadErr = s.awaitRushLoad(ctx, len(crowd.conns())); loadErr != nil {
				return true
			}
			longest = max(longest, took)
		}
		return len(crowd.conns()) >= rushLimit || crowd.errs != nil
	})
	sum := len(crowd.conns())
	err := errors.Join(fillErr, crowd.leave())
	if ctx.Err() == nil {
		isAtLimit := sum >= rushLimit && sum <= rushLimit+rushMargin
		s.record("all POPs share one hard limit", err == nil && isAtLimit, "%s = %d, limit %d; %d went to other backends, %d failed%s",
			crowd.counts(pops), sum, rushLimit, crowd.elsewhere, len(crowd.errs), errorSuffix(err))
		s.record("every POP knows the load of the whole mesh", loadErr == nil, "%d connections at %s, each change within %s%s",
			sum, rushBackend, longest.Round(time.Millisecond), errorSuffix(loadErr))
	}
	return "rush " + rushBackend, nil
}

// awaitRushLoad waits until every POP counts sum connections at rushBackend, and returns how long that took.
func (s *scenario) awaitRushLoad(ctx context.Context, sum int) (time.Duration, error) {
	knowsSum := func(p *pop, id string) bool { return p.backend(ctx, id).Connections == int64(sum) }
	return waitUntil(ctx, maxWait, func() bool { return s.testbed.allPOPsSee([]string{rushBackend}, knowsSum, true) })
}

// addRushBackend starts rushBackend, unless an earlier rush has. Every POP connects to it directly.
func (s *scenario) addRushBackend(ctx context.Context) error {
	if s.testbed.tickets.Load() != nil {
		return nil
	}
	t, writer := s.testbed, s.testbed.allPOPs()[0]
	b, err := newBackend(t.startBackend, rushBackend, rushRegion)
	if err != nil {
		return err
	}
	t.tickets.Store(b)
	t.history.add(b.id, b.region) // it stays "changing": other clients may get it as a last resort, but need not
	err = errors.Join(
		t.insert(ctx, writer, b, app, 1),
		t.set(ctx, writer, b.id, "hard_limit", rushLimit))
	if err != nil {
		return err
	}
	isReady := func(p *pop, id string) bool {
		seen := p.backend(ctx, id)
		return seen.State == "up" && seen.HardLimit == rushLimit
	}
	_, err = waitUntil(ctx, maxWait, func() bool { return t.allPOPsSee([]string{b.id}, isReady, true) })
	return err
}

// sendWave connects new clients to a POP at once, and waits until each has reached a backend or has failed.
func (c *rushCrowd) sendWave(ctx context.Context, p *pop, clients int) {
	var g sync.WaitGroup
	for range clients {
		c.lastAddr = c.lastAddr.Next()
		addr := c.lastAddr
		g.Go(func() {
			if err := c.connect(ctx, p, addr); err != nil {
				c.mu.Lock()
				defer c.mu.Unlock()
				c.errs = append(c.errs, err)
			}
		})
	}
	g.Wait()
}

func (c *rushCrowd) connect(ctx context.Context, p *pop, addr netip.Addr) error {
	conn, err := dial(ctx, p.listen)
	if err != nil {
		return err
	}
	var sess session
	if err = writeProxyHeader(conn, addr); err == nil {
		err = sess.readGreeting(conn)
	}
	if err != nil {
		return errors.Join(err, conn.Close())
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if sess.backend != rushBackend {
		c.elsewhere++
		return conn.Close()
	}
	c.admitted[p] = append(c.admitted[p], conn)
	return nil
}

// conns returns the connections to rushBackend. No wave may be running.
func (c *rushCrowd) conns() []*lineConn {
	return slices.Concat(slices.Collect(maps.Values(c.admitted))...)
}

// counts returns the number of admitted clients of each POP, as the terms of a sum.
func (c *rushCrowd) counts(pops []*pop) string {
	var terms []string
	for _, p := range pops {
		terms = append(terms, fmt.Sprintf("%s %d", p.name, len(c.admitted[p])))
	}
	return strings.Join(terms, " + ")
}

// leave checks that the admitted clients are still connected, and closes them. It returns the crowd's first error.
func (c *rushCrowd) leave() error {
	for _, conn := range c.conns() {
		err := errors.Join(conn.SetDeadline(time.Now().Add(connTimeout)), conn.echo(rushBackend, "still here"), conn.Close())
		if err != nil {
			c.errs = append(c.errs, err)
		}
	}
	return cmp.Or(c.errs...)
}
