package monitor_test

import (
	"context"
	"net"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/api"
	"github.com/edgeproxy/edgeproxy/gossip"
	"github.com/edgeproxy/edgeproxy/health/monitor"
	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/mesh/meshtest"
	"github.com/edgeproxy/edgeproxy/proxy/dialer"
	"github.com/edgeproxy/edgeproxy/proxy/route/reports"
	"github.com/rs/zerolog"
)

func TestOnlyTimeoutsOfABusyWorkerAreExcused(t *testing.T) {
	for name, c := range map[string]struct {
		longJobs  bool
		jobs      int64 // of another POP
		worker    behavior
		isExcused bool
	}{
		"busy":               {true, 2, hangs, true},
		"with a free slot":   {true, 1, hangs, false},
		"without the option": {false, 2, hangs, false},
		"server error":       {true, 2, status(500), false},
	} {
		inShop(t, name, func(s *shop) {
			s.browse("/")
			s.change(func(snap *mesh.Snapshot) {
				meshtest.EditBackends(&snap.Backends, func(all []mesh.Backend) {
					snap.Services[0].LongJobs, snap.Services[0].AnswerTimeout, all[1].HardLimit = c.longJobs, time.Hour, 2
				})
			})
			report := func(seq uint64) {
				s.router.Learn(reports.Report{POP: "us-1", Seq: seq, At: time.Now(), Counts: map[string]int64{"near": c.jobs}}, time.Now())
			}
			report(1)
			s.breakNear(c.worker)
			if isEjected := s.await(true, 20*time.Second) >= 0; isEjected == c.isExcused {
				s.t.Errorf("the worker is ejected: %v", isEjected)
			}

			s.removeFar()
			report(2)
			if result := s.prober.CheckHome(s.t.Context(), s.page()); result.IsOff != c.isExcused {
				s.t.Errorf("the result for alerts is %+v", result)
			}

			s.change(func(snap *mesh.Snapshot) {
				meshtest.EditBackends(&snap.Backends, func(all []mesh.Backend) { all[0].Draining = true })
			})
			report(3)
			if err := s.checkNear(s, true); (err == nil) != c.isExcused {
				s.t.Errorf("the check for --wait returns %v", err)
			}
		})
	}
}

type noFeed struct{}

func (noFeed) UpdateHealth([]api.HealthState, time.Time) {}

// checkNear makes the check for --wait. hasPassed means that another POP's verdict is up.
func (s *shop) checkNear(network dialer.Overlay, hasPassed bool) error {
	check := mesh.Check{Kind: mesh.CheckHTTP, Path: "/", From: 200, Below: 400, Timeout: time.Second}
	monitor := monitor.New(monitor.Config{DefaultCheck: check}, s.router, network, noFeed{}, zerolog.Nop())
	if hasPassed {
		monitor.MergeRemote("us-1", gossip.Load{Seq: 1, Whole: true, Verdicts: map[string]gossip.LoadVerdict{"near": {Up: true}}}, time.Now())
	}
	return monitor.CheckNow(s.t.Context(), s.backend(s.near))
}

func (s *shop) giveNearAJob() {
	s.change(func(snap *mesh.Snapshot) {
		meshtest.EditBackends(&snap.Backends, func(all []mesh.Backend) {
			snap.Services[0].LongJobs, snap.Services[0].AnswerTimeout, all[1].HardLimit = true, time.Hour, 1
		})
	})
	s.router.Slots.Inherit("near", 1)
}

// firewall drops all packets.
type firewall struct{ *shop }

func (firewall) DialContext(ctx context.Context, _, _ string) (net.Conn, error) {
	<-ctx.Done()
	return nil, ctx.Err()
}

func TestBusyWorkerMustBeReachedAndHavePassed(t *testing.T) {
	inShop(t, "for --wait", func(s *shop) {
		s.giveNearAJob()
		s.near.set(hangs)
		unchecked, unreached, good := s.checkNear(s, false), s.checkNear(firewall{s}, true), s.checkNear(s, true)
		if unchecked == nil || unreached == nil || good != nil {
			s.t.Errorf("without a verdict: %v; behind a firewall: %v; otherwise: %v", unchecked, unreached, good)
		}
	})
}

func TestLostJobEndsTheExcuseUntilAResponse(t *testing.T) {
	for name, then := range map[string]func(s *shop){
		"nothing": func(*shop) {},
		"visitor": func(s *shop) { s.browse("/a") },
		"probe":   func(s *shop) { s.prober.CheckHome(s.t.Context(), s.page()) },
	} {
		inShop(t, name, func(s *shop) {
			s.browse("/")
			s.router.Slots.Get("near").Visits().SetLostJob(true)
			then(s)
			s.giveNearAJob()
			s.breakNear(hangs)
			if isEjected := s.await(true, 20*time.Second) >= 0; isEjected != (name == "nothing") {
				s.t.Errorf("the worker is ejected: %v", isEjected)
			}
		})
	}
}
