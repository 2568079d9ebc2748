package schedule_test

import (
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/node/internal/status/alerts/schedule"
)

func TestPartialOutageHidesNoTotalOne(t *testing.T) {
	shop := func(e schedule.Extent) []schedule.Finding {
		return []schedule.Finding{{Topic: "outage shop", Extent: e}}
	}
	w := newWorld(t, 3)
	w.expect(shop(schedule.Partial), 5*minute, "begins shop")
	w.expect(shop(schedule.Total), minute/2, "")
	w.expect(shop(schedule.Unknown), 5*minute, "")
	w.expect(shop(schedule.Total), 5*minute, "begins shop")
	w.expect(shop(schedule.Partial), 5*minute, "")
	w.expect(shop(schedule.Total), 5*minute, "")
	w.expect(shop(schedule.Partial), 40*minute, "")
	w.expect(shop(schedule.Total), 5*minute, "begins shop")
	w.expect(nil, 5*minute, "ends shop")
}

func TestFindingsStopAHeartbeat(t *testing.T) {
	p, now := new(pop), time.Unix(1e9, 0)
	p.restart()
	for _, found := range [][]schedule.Finding{nil, outages("shop"), nil} {
		for range 3 * minute / schedule.Interval {
			now = now.Add(schedule.Interval)
			p.Observe(schedule.View{Now: now, Elapsed: schedule.Interval, Findings: map[string][]schedule.Finding{"monitor": found}})
		}
		if due := p.Untold("monitor", now); len(due) != 1-len(found) {
			t.Errorf("with %v, these are due: %v", found, due)
		}
	}
}

func TestRestartDuringAnOutageSendsNoHeartbeat(t *testing.T) {
	p, started := new(pop), time.Unix(1e9, 0)
	p.restart()
	for uptime := time.Duration(0); uptime < 5*minute; uptime += schedule.Interval {
		view := schedule.View{Now: started.Add(uptime), Elapsed: schedule.Interval}
		if uptime > minute/4 { // the health checks need that long
			view.Findings = map[string][]schedule.Finding{"monitor": outages("shop")}
		}
		if p.Observe(view); len(p.Untold("monitor", view.Now)) > 0 {
			t.Fatalf("a heartbeat is due after %s", uptime)
		}
	}
}
