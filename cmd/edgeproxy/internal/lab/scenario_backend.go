package lab

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"syscall"
	"time"

	"github.com/edgeproxy/edgeproxy/geo"
	"github.com/edgeproxy/edgeproxy/internal/loops"
)

// findBackend returns the backend with this ID, or a random one of those for which fits returns
// true if the ID is empty.
func (s *scenario) findBackend(id string, fits func(*backend) bool) (*backend, error) {
	if id != "" {
		if b := s.testbed.backend(id); b != nil {
			return b, nil
		}
		return nil, fmt.Errorf("there is no backend %q", id)
	}
	all := slices.DeleteFunc(s.testbed.allBackends(), func(b *backend) bool { return !fits(b) })
	if b, ok := choose(s, all); ok {
		return b, nil
	}
	return nil, fmt.Errorf("no backend is in the right state for this step of the lab script; for example, \"revive\" needs a killed backend")
}

// minDeadTime is the shortest time that a killed backend stays dead.
const minDeadTime = time.Second

// kill kills a backend. It checks that other backends serve its region's clients without an error.
func (s *scenario) kill(ctx context.Context, id string) (string, error) {
	b, err := s.findBackend(id, (*backend).alive)
	if err != nil {
		return "", err
	}
	if !b.alive() {
		return "", fmt.Errorf("backend %s is dead already", b.id)
	}
	if living := slices.DeleteFunc(s.testbed.allBackends(), func(b *backend) bool { return !b.alive() }); len(living) == 1 {
		return "", fmt.Errorf("cannot kill %s: it is the last running backend", b.id)
	}
	s.testbed.kill(b)
	s.say("%s is killed: its connections break, new connections are refused", b.id)
	snapshot := s.testbed.history.latest()
	killedAt := time.Now()
	clients := s.stats.newCounter(func(sess *session) bool {
		return sess.snapshot >= snapshot && sess.start.After(killedAt) && sess.client.place.Region == b.region.Parent()
	})
	err = waitServed(ctx, clients, minClients)
	loops.Sleep(ctx, minDeadTime-time.Since(killedAt))
	n, failed := clients.totals()
	ofBackend := clients.stop()[b.id]
	if ctx.Err() == nil {
		s.record(b.id+" is dead and its region's clients do not notice", err == nil && failed == 0 && ofBackend == 0,
			"%d served by other backends, %d by the dead backend, %d failed", n-ofBackend, ofBackend, failed)
	}
	return "kill " + b.id, nil
}

// revive starts a killed backend again. It may take some time until POPs try it and clients return.
// checkReturned and finish wait for that.
func (s *scenario) revive(ctx context.Context, id string) (string, error) {
	b, err := s.findBackend(id, func(b *backend) bool { return !b.alive() })
	if err != nil {
		return "", err
	}
	if b.alive() {
		return "", fmt.Errorf("backend %s is not dead, so the lab cannot revive it", b.id)
	}
	s.testbed.history.change([]string{b.id}, func(state *backendState) { state.dead = false })
	if _, err := waitUntil(ctx, maxWait, func() bool { err = s.testbed.startBackend(b); return !errors.Is(err, syscall.EADDRINUSE) }); err != nil {
		return "", err
	}
	if err != nil {
		return "", err
	}
	s.say("%s is back at its address; POPs that marked it down will retry it later", b.id)
	s.mu.Lock()
	s.returning[b.id] = s.stats.newCounter(func(sess *session) bool { return sess.backend == b.id })
	s.fullShareAt[b.id] = time.Now().Add(time.Hour) // checkReturned replaces it when the backend is up on every POP
	s.mu.Unlock()
	return "revive " + b.id, nil
}

// checkReturned records the revived backends that are up on every POP and have clients again. It
// returns true if there are no others.
func (s *scenario) checkReturned(ctx context.Context) bool {
	isUp := func(p *pop, id string) bool { return p.backend(ctx, id).State == "up" }
	counts := map[string]int{}
	s.mu.Lock()
	for id, counter := range s.returning {
		if n, _ := counter.totals(); n > 0 && s.testbed.allPOPsSee([]string{id}, isUp, true) {
			counts[id] = n
			counter.stop()
			delete(s.returning, id)
			s.fullShareAt[id] = time.Now().Add(slowStart)
			s.testbed.history.markPropagated([]string{id})
		}
	}
	allReturned := len(s.returning) == 0
	s.mu.Unlock()
	for id, n := range counts {
		s.record(id+" takes clients again", true, "%d clients so far, up on every POP", n)
	}
	return allReturned
}

// slowStart is the time until a backend that is up again has its full share of clients.
const slowStart = 11 * time.Second

// weight changes the weight of a backend, on a POP of another region if possible. It checks that
// all POPs then send the backend its new share of connections.
func (s *scenario) weight(ctx context.Context, id string, n int64) (string, error) {
	b, err := s.findBackend(id, func(b *backend) bool { return b.alive() && s.isStable(b.region) && s.hasSmallShare(b) })
	if err != nil && id == "" {
		b, err = s.findBackend("", (*backend).alive)
	}
	if err != nil {
		return "", err
	}
	if n == 0 {
		n = min(maxWeight, 5*s.testbed.written.value(b.id, "weight"))
	}
	if s.testbed.history.state(b.region) != serving {
		return "", fmt.Errorf("the lab cannot test a backend's weight: region %s serves no clients now", b.region)
	}
	if !s.isStable(b.region) {
		s.say("waiting until region %s has recovered from the earlier steps", b.region)
		if _, err := waitUntil(ctx, 2*maxWait, func() bool { s.checkReturned(ctx); return s.isStable(b.region) }); err != nil {
			return "", fmt.Errorf("region %s did not recover from the earlier steps of the lab script: %w", b.region, err)
		}
	}
	writer, err := s.chooseWriter(b.region)
	if err != nil {
		return "", err
	}
	old := s.testbed.written.value(b.id, "weight")
	s.say("%s> UPDATE backends SET weight=%d WHERE id='%s'  -- was %d", writer.name, n, b.id, old)
	if err := s.testbed.set(ctx, writer, b.id, "weight", n); err != nil {
		return "", err
	}
	err = s.testbed.waitPropagated(ctx, []string{b.id}, func(p *pop, id string) bool { return p.backend(ctx, id).Weight == n })
	if ctx.Err() == nil {
		s.checkShare(ctx, b, fmt.Sprintf("%s with weight %d instead of %d gets its share on every POP", b.id, n, old), err)
	}
	return fmt.Sprintf("weight %s %d", b.id, n), nil
}

// hasSmallShare reports whether another backend of the region has a higher weight, so that a change
// of the weight can be seen. It also returns true for the only backend of a region.
func (s *scenario) hasSmallShare(b *backend) bool {
	for _, id := range s.testbed.idsIn(b.region) {
		if s.testbed.written.value(id, "weight") > s.testbed.written.value(b.id, "weight") {
			return true
		}
	}
	return len(s.testbed.idsIn(b.region)) == 1
}

// isStable reports whether all backends of the region are alive and have their full share.
func (s *scenario) isStable(region geo.Region) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, id := range s.testbed.idsIn(region) {
		if !s.testbed.backend(id).alive() || time.Now().Before(s.fullShareAt[id]) {
			return false
		}
	}
	return true
}
