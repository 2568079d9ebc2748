package monitor

import (
	"context"
	"errors"
	"time"

	"github.com/edgeproxy/edgeproxy/health/checker"
	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/mesh/dispatch"
	"github.com/edgeproxy/edgeproxy/proxy/outcome"
)

// A backend is busy if it gets long jobs and is at its hard limit. Its timeouts then prove nothing. A worker that hangs
// is found after the time of one job: by the regular checks, or by the probes once a job has timed out.
// A worker that streams for longer than that, and answers no check, goes down too.

var errBusyUnchecked = errors.New("busy with a job, and has passed no check yet")

// SetIdleTimeout sets the time of a job whose service has no timeout.
func (m *Monitor) SetIdleTimeout(d time.Duration) { m.idleTimeout.Store(int64(d)) }

// busy implements checker.Config.Busy. It counts the slots of all POPs, also at a drained backend.
func (m *Monitor) busy(id string) (jobTime time.Duration, served uint32) {
	snap := m.router.Snapshot()
	b, exists := snap.Backend(id)
	if !exists || b.HardLimit == 0 {
		return 0, 0
	}
	_, clients, _ := m.router.Load(b, time.Now())
	if _, streams := m.router.Streams(id); clients-streams.Free < b.HardLimit {
		return 0, 0
	}
	return dispatch.JobTime(snap, b.App, time.Duration(m.idleTimeout.Load())), visitsOf(m.router.Slots.Get(id)).served
}

// isBusy reports whether a backend is busy, and not down.
func (m *Monitor) isBusy(id string) bool {
	jobTime, _ := m.busy(id)
	m.mu.Lock()
	defer m.mu.Unlock()
	return jobTime > 0 && !m.downLocked(id)
}

// checkOnce makes a check that is no verdict. A busy backend that accepts connections passes despite a timeout:
// a queue fills a worker before "enable --wait" can check it.
func (m *Monitor) checkOnce(ctx context.Context, t checker.Target) error {
	b, exists := m.router.Snapshot().Backend(t.ID)
	if isAddrInUse := exists && b.Addr == t.Addr; !isAddrInUse || !m.isBusy(t.ID) {
		return m.checker.Check(ctx, t)
	}
	if !t.Transport.IsSocket() { // first, because the check can use up ctx; without TLS, which needs the worker
		if err := m.checker.Check(ctx, checker.Target{Addr: t.Addr, Proxy: t.Proxy, Check: probeCheck}); err != nil {
			return err
		}
	}
	if err := m.checker.Check(ctx, t); !errors.Is(err, checker.ErrTimeout) {
		return err
	}
	return nil
}

// excuses reports whether a probe has timed out at a busy backend that has lost no job.
func (p *Prober) excuses(b *mesh.Backend, r Reply) bool {
	return r.Outcome == outcome.Timeout && p.monitor.isBusy(b.ID) && !p.router.Slots.Get(b.ID).Visits().HasLostJob()
}
