package lab

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/edgeproxy/edgeproxy/api"
)

// maintain drains a POP with a command on another POP. New clients then go to other POPs, as with a
// load balancer that checks /ready. maintain checks that they are served, and also those that still
// come to the drained POP.
func (s *scenario) maintain(ctx context.Context, name string) (string, error) {
	inService := slices.DeleteFunc(s.testbed.allPOPs(), func(p *pop) bool { return p.inMaintenance.Load() || s.testbed.network.isCut(p.name) })
	p := s.testbed.pop(name)
	if name == "" {
		p, _ = choose(s, inService)
	}
	if !slices.Contains(inService, p) || len(inService) < 2 {
		return "", fmt.Errorf("cannot drain POP %q for maintenance: it is stopped, cut off or already drained, or no other POP can take its clients", name)
	}
	writer, err := s.chooseWriter(p.region)
	if err != nil {
		return "", err
	}
	s.say("%s> edgeproxy pop drain %s", writer.name, p.name)
	if err := writer.node.Parts.POPs.Drain(ctx, p.name, api.Drain{}); err != nil {
		return "", err
	}
	readyErr := p.waitReadiness(ctx, false)
	p.inMaintenance.Store(true)
	start := time.Now()
	elsewhere := s.stats.newCounter(func(sess *session) bool {
		return sess.start.After(start) && sess.pop != p && sess.client.place.Region == p.region.Parent()
	})
	atDrainedPOP := s.stats.newCounter(func(sess *session) bool { return sess.start.After(start) && sess.pop == p })
	err = waitServed(ctx, elsewhere, minClients)
	if err == nil {
		err = waitServed(ctx, atDrainedPOP, 1)
	}
	n, failedElsewhere := elsewhere.totals()
	m, failedAtDrained := atDrainedPOP.totals()
	elsewhere.stop()
	atDrainedPOP.stop()
	if ctx.Err() == nil {
		s.record(p.name+" is in maintenance, and its clients are served by other POPs", readyErr == nil && err == nil && failedElsewhere+failedAtDrained == 0,
			"%d served by other POPs, %d still connected to this POP, %d failed", n, m, failedElsewhere+failedAtDrained)
	}
	return "maintain " + p.name, nil
}

// enable ends the maintenance of a POP, and checks that it gets clients again.
func (s *scenario) enable(ctx context.Context, name string) (string, error) {
	inMaintenance := slices.DeleteFunc(s.testbed.allPOPs(), func(p *pop) bool { return !p.inMaintenance.Load() })
	p := s.testbed.pop(name)
	if name == "" && len(inMaintenance) > 0 {
		p = inMaintenance[0]
	}
	if !slices.Contains(inMaintenance, p) {
		return "", fmt.Errorf("POP %q is not in maintenance", name)
	}
	writer, err := s.chooseWriter("")
	if err != nil {
		return "", err
	}
	s.say("%s> edgeproxy pop enable %s", writer.name, p.name)
	if err := writer.node.Parts.POPs.Enable(ctx, p.name); err != nil {
		return "", err
	}
	readyErr := p.waitReadiness(ctx, true)
	p.inMaintenance.Store(false)
	start := time.Now()
	clients := s.stats.newCounter(func(sess *session) bool { return sess.start.After(start) && sess.pop == p })
	err = waitServed(ctx, clients, minClients)
	n, failed := clients.totals()
	clients.stop()
	if ctx.Err() == nil {
		s.record(p.name+" has its clients again", readyErr == nil && err == nil && failed == 0, "%d clients so far, %d failed", n, failed)
	}
	return "enable " + p.name, nil
}
