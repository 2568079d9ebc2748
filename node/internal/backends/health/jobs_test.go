package health_test

import (
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/node/internal/backends/health"
	"github.com/edgeproxy/edgeproxy/proxy/route"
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
				snap.Services[0].LongJobs, snap.Services[0].AnswerTimeout, snap.Backends[1].HardLimit = c.longJobs, time.Hour, 2
			})
			report := func(seq uint64) {
				s.router.Learn(route.Report{POP: "us-1", Seq: seq, At: time.Now(), Counts: map[string]int64{"near": c.jobs}}, time.Now())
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

			s.change(func(snap *mesh.Snapshot) { snap.Backends[0].Draining = true })
			report(3)
			check := mesh.Check{Kind: mesh.CheckHTTP, Path: "/", From: 200, Below: 400, Timeout: time.Second}
			monitor := health.New(health.Config{DefaultCheck: check}, s.router, s, nil, zerolog.Nop())
			if err := monitor.CheckNow(s.t.Context(), s.backend(s.near)); (err == nil) != c.isExcused {
				s.t.Errorf("the check for --wait returns %v", err)
			}
		})
	}
}
