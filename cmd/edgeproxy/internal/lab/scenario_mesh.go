package lab

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/edgeproxy/edgeproxy/geo"
	"github.com/edgeproxy/edgeproxy/internal/loops"
)

// partition is a POP that is cut off, with a row that both sides have changed meanwhile: each side
// another column.
type partition struct {
	isolated      *pop // the POP that is cut off
	connected     *pop // one of the others
	backendID     string
	oldSoft       int64 // limits before the cut
	oldHard       int64
	newSoft       int64 // written on the isolated POP
	newHard       int64 // written on the connected one
	droppedBefore int64 // number of datagrams that were dropped before the cut
	clients       *counter
}

// minCutTime is the shortest time that a POP is cut off.
const minCutTime = 2 * time.Second

// cut cuts a POP off from the others and writes on both sides. It checks that the POP still serves
// its clients.
func (s *scenario) cut(ctx context.Context, name string) (string, error) {
	if s.partition != nil {
		return "", fmt.Errorf("POP %s is cut off already: reconnect that POP with \"heal\" earlier in the lab script", s.partition.isolated.name)
	}
	p := s.testbed.pop(name)
	if name == "" {
		p, _ = choose(s, s.testbed.allPOPs())
	}
	if p == nil {
		return "", fmt.Errorf("there is no POP %q", name)
	}
	b, ok := choose(s, s.testbed.allBackends())
	if !ok || len(s.testbed.allPOPs()) < 2 {
		return "", fmt.Errorf("cannot cut off %s: it is the only POP", p.name)
	}
	dropped := s.testbed.network.dropped.Load()
	s.testbed.network.cut(p.name)
	s.say("%s is cut off: its traffic with the other POPs is dropped silently", p.name)
	connected, err := s.chooseWriter(p.region)
	if err != nil {
		return "", err
	}
	start := time.Now()
	split := &partition{isolated: p, connected: connected, backendID: b.id, droppedBefore: dropped, oldSoft: s.testbed.written.value(b.id, "soft_limit"), oldHard: s.testbed.written.value(b.id, "hard_limit")}
	split.newSoft, split.newHard = split.oldSoft+5, split.oldHard+10
	split.clients = s.stats.newCounter(func(sess *session) bool { return sess.pop == p && sess.start.After(start) })
	s.partition = split
	for _, write := range []struct {
		at     *pop
		column string
		value  int64
	}{{p, "soft_limit", split.newSoft}, {connected, "hard_limit", split.newHard}} {
		s.say("%s> UPDATE backends SET %s=%d WHERE id='%s'", write.at.name, write.column, write.value, b.id)
		if err := s.testbed.set(ctx, write.at, b.id, write.column, write.value); err != nil {
			return "", err
		}
	}
	err = waitServed(ctx, split.clients, minClients)
	loops.Sleep(ctx, minCutTime-time.Since(start))
	n, failed := split.clients.totals()
	if ctx.Err() == nil {
		s.record(p.name+" serves while it is cut off", err == nil && failed == 0, "%d served, %d failed", n, failed)
	}
	return "cut " + p.name, nil
}

// heal connects the POP again. It checks that nothing was replicated during the cut, and that all
// POPs then get the changes of both sides.
func (s *scenario) heal(ctx context.Context, name string) (string, error) {
	split := s.partition
	if split == nil {
		return "", errors.New("no POP is cut off, so the lab has no partition to heal")
	}
	if name != "" && s.testbed.pop(name) != split.isolated {
		return "", fmt.Errorf("%s is not cut off; the POP that is cut off is %s", name, split.isolated.name)
	}
	isolated, connected := split.isolated.backend(ctx, split.backendID), split.connected.backend(ctx, split.backendID)
	s.record("no write crossed the partition before it healed", isolated.SoftLimit == split.newSoft && isolated.HardLimit == split.oldHard && connected.SoftLimit == split.oldSoft && connected.HardLimit == split.newHard,
		"%s has soft limit %d and hard limit %d for backend %s, %s has %d and %d; %d datagrams dropped", split.isolated.name, isolated.SoftLimit, isolated.HardLimit, split.backendID,
		split.connected.name, connected.SoftLimit, connected.HardLimit, s.testbed.network.dropped.Load()-split.droppedBefore)
	s.testbed.network.heal(split.isolated.name)
	s.say("%s is reconnected", split.isolated.name)
	duration, err := waitUntil(ctx, maxWait, func() bool {
		return s.testbed.allPOPsSee([]string{split.backendID}, func(p *pop, id string) bool {
			b := p.backend(ctx, id)
			return b.SoftLimit == split.newSoft && b.HardLimit == split.newHard
		}, true)
	})
	if err == nil {
		err = s.testbed.waitPending(ctx)
	}
	n, failed := split.clients.totals()
	split.clients.stop()
	s.partition = nil
	if ctx.Err() == nil {
		s.record("the writes of both sides of the partition reach every POP within "+maxWait.String(), err == nil && failed == 0,
			"%s after healing; %s served %d meanwhile, %d failed", duration.Round(time.Millisecond), split.isolated.name, n, failed)
	}
	return "heal " + split.isolated.name, nil
}

// findRegion returns the region with this name, or a random one if the name is empty. It returns an
// error if the region does not serve, or if no other region does.
func (s *scenario) findRegion(name string) (geo.Region, error) {
	var candidates []geo.Region
	for _, r := range regions {
		if s.testbed.history.state(r) == serving {
			candidates = append(candidates, r)
		}
	}
	if name == "" {
		stable := slices.DeleteFunc(slices.Clone(candidates), func(r geo.Region) bool { return !s.isStable(r) })
		if len(stable) == 0 {
			stable = candidates
		}
		r, _ := choose(s, stable)
		name = string(r)
	}
	if !slices.Contains(candidates, geo.Region(name)) || len(candidates) < 2 {
		return "", fmt.Errorf("region %q cannot be drained: choose one of the regions that serve clients, %v; at least one other region must keep serving", name, candidates)
	}
	return geo.Region(name), nil
}

// drain drains all backends of a region. It checks that the region's clients are served elsewhere
// and that open connections end by themselves.
func (s *scenario) drain(ctx context.Context, name string) (string, error) {
	region, err := s.findRegion(name)
	if err != nil {
		return "", err
	}
	writer, err := s.chooseWriter(region)
	if err != nil {
		return "", err
	}
	ids := s.testbed.idsIn(region)
	s.say("%s> INSERT INTO backend_options (id, draining) SELECT id, 1 FROM backends WHERE region='%s' ON CONFLICT (id) DO UPDATE SET draining=1", writer.name, region)
	s.testbed.history.change(ids, func(state *backendState) { state.draining = true })
	if err := s.testbed.drain(ctx, writer, region, true); err != nil {
		return "", err
	}
	propagationErr := s.testbed.waitPropagated(ctx, ids, func(p *pop, id string) bool { return p.backend(ctx, id).State == "draining" })
	start := time.Now()
	s.drained[region] = s.stats.newCounter(func(sess *session) bool {
		return sess.region == region && s.testbed.history.at(sess.snapshot)[region] == notServing
	})
	clients := s.stats.newCounter(func(sess *session) bool {
		return sess.start.After(start) && sess.client.place.Region == region.Parent()
	})
	err = waitServed(ctx, clients, minClients)
	n, failed := clients.totals()
	clients.stop()
	duration, drainErr := waitUntil(ctx, maxWait, func() bool {
		return s.partition != nil || !slices.ContainsFunc(ids, func(id string) bool { return s.testbed.backend(id).open() > 0 })
	})
	if ctx.Err() == nil {
		s.record(fmt.Sprintf("region %s drains: new clients go elsewhere, open connections finish", region),
			propagationErr == nil && err == nil && drainErr == nil && failed == 0, "%d served, %d failed, empty after %s", n, failed, duration.Round(time.Millisecond))
	}
	return "drain " + string(region), nil
}

// undrain ends the drain of a region, and checks that its clients return. Without a name it takes
// any drained region.
func (s *scenario) undrain(ctx context.Context, name string) (string, error) {
	region := geo.Region(name)
	if name == "" {
		for r := range s.drained {
			region = r
		}
	}
	if s.drained[region] == nil {
		return "", fmt.Errorf("region %q is not drained", name)
	}
	writer, err := s.chooseWriter(region)
	if err != nil {
		return "", err
	}
	s.endDrain(region)
	ids := s.testbed.idsIn(region)
	s.testbed.history.change(ids, func(state *backendState) { state.draining = false })
	s.say("%s> UPDATE backend_options SET draining=0 WHERE id IN (SELECT id FROM backends WHERE region='%s')", writer.name, region)
	if err := s.testbed.drain(ctx, writer, region, false); err != nil {
		return "", err
	}
	alive := slices.DeleteFunc(slices.Clone(ids), func(id string) bool { return !s.testbed.backend(id).alive() })
	propagationErr := s.testbed.waitPropagated(ctx, alive, func(p *pop, id string) bool { return p.backend(ctx, id).State == "up" })
	clients := s.stats.newCounter(func(sess *session) bool { return sess.region == region && sess.client.place.Region == region.Parent() })
	err = waitServed(ctx, clients, minClients)
	n, failed := clients.totals()
	clients.stop()
	s.mu.Lock()
	for _, id := range ids {
		s.fullShareAt[id] = time.Now().Add(slowStart)
	}
	s.mu.Unlock()
	if ctx.Err() == nil {
		s.record(fmt.Sprintf("region %s has its clients again", region), propagationErr == nil && err == nil && failed == 0, "%d so far", n)
	}
	return "undrain " + string(region), nil
}

// endDrain checks that a drained region got no new connections after all POPs knew that it was
// drained.
func (s *scenario) endDrain(region geo.Region) {
	clients := s.drained[region]
	delete(s.drained, region)
	n, _ := clients.totals()
	clients.stop()
	s.record(fmt.Sprintf("region %s got no new clients while it was drained", region), n == 0, "%d connections", n)
}

// join starts one more POP, in a city's region such as us-sjc, or else in the next region. It also
// starts backends there if that region has none. It checks that the POP gets clients.
func (s *scenario) join(ctx context.Context, place string) (string, error) {
	if place != "" && (s.testbed.pop(place) != nil || !slices.ContainsFunc(geo.Cities(), func(c geo.City) bool { return string(c.Region) == place })) {
		return "", fmt.Errorf("cannot add a POP in %q: the lab does not know this region, or has a POP there already; give another region, such as us-sjc or eu-mad", place)
	}
	seed, err := s.chooseWriter("")
	if err != nil {
		return "", err
	}
	p, err := s.testbed.join(ctx, seed, geo.Region(place), s.backendsPerPOP)
	if err != nil {
		return "", err
	}
	start := time.Now()
	s.say("%s has joined through %s, has received the rows and now gets clients", p.name, seed.name)
	clients := s.stats.newCounter(func(sess *session) bool { return sess.pop == p && sess.start.After(start) })
	localClients := s.stats.newCounter(func(sess *session) bool { return clients.match(sess) && sess.region == p.region })
	err = waitServed(ctx, localClients, minClients)
	localClients.stop() // first, so that its clients are a part of the others
	clients.stop()
	n, failed := clients.totals()
	m, _ := localClients.totals()
	if ctx.Err() == nil {
		s.record(p.name+" joins and takes its share", err == nil && failed == 0, "%d served by the new POP, %d of them in %s, %d failed", n, m, p.region, failed)
	}
	return "join " + p.name, nil
}
