package replication

import (
	"math"
	"slices"
	"time"

	"github.com/edgeproxy/edgeproxy/crdt/sqlite"
	"github.com/edgeproxy/edgeproxy/gossip"
	"github.com/edgeproxy/edgeproxy/proxy/route/reports"
)

// publishLoad implements loadPeers.
func (r *Replication) publishLoad(l gossip.Load) { r.streams.PublishLoad(l) }

// Reported returns the connection counts of every POP, this one first.
func (r *Replication) Reported(now time.Time) []reports.Report {
	return r.load.Reported(now, r.streams.LoadSeq())
}

// Telemetry implements tables.Replication.
func (r *Replication) Telemetry(now time.Time) sqlite.Telemetry {
	regions := map[string]string{r.cfg.Life.Node: r.cfg.Settings.Region}
	list := r.POPs()
	for _, p := range slices.Concat(list.Peers, list.Left) {
		regions[p.Name] = string(p.Region)
	}
	return r.load.Telemetry(now, r.streams.LoadSeq(), regions)
}

// Reported returns the connection counts of every POP, this one first. seq is the number of its last
// report.
func (l *Load) Reported(now time.Time, seq uint64) []reports.Report {
	own := reports.Report{POP: l.node, Incarnation: l.incarnation, Seq: seq, At: now, Counts: l.router.Slots.Connections(), Rates: l.router.Rates(now)}
	return append([]reports.Report{own}, l.router.Reported(now)...)
}

// Telemetry returns the content of the telemetry tables. seq is the number of this POP's last report,
// regions has the regions of the POPs by name.
func (l *Load) Telemetry(now time.Time, seq uint64, regions map[string]string) sqlite.Telemetry {
	t := sqlite.Telemetry{Health: l.health.CheckResults()}
	for _, r := range l.Reported(now, seq) {
		incarnation, seq := sqliteInt(r.Incarnation), sqliteInt(r.Seq)
		t.POPs = append(t.POPs, sqlite.POP{
			Node: r.POP, Region: regions[r.POP], Self: r.POP == l.node,
			Incarnation: incarnation, Connections: r.Connections(), Seq: seq, Seen: r.At,
		})
		for id, n := range r.Counts {
			t.Load = append(t.Load, sqlite.Load{POP: r.POP, Backend: id, Connections: n, Incarnation: incarnation, Seq: seq})
		}
	}
	return t
}

// sqliteInt converts a number from a peer to one that SQLite can store.
func sqliteInt(n uint64) int64 { return int64(min(n, math.MaxInt64)) }
