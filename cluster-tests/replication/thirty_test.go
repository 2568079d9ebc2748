package replication

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/api"
	"github.com/edgeproxy/edgeproxy/cluster-tests/internal/harness"
	"github.com/edgeproxy/edgeproxy/internal/testkit/needs"
)

// TestThirtyPOPs: 800 rows, 20 to a transaction, are written on random POPs of
// a mesh of thirty, each of which joined through a few others. For 99 % of the
// pairs of row and POP, the row is in the POP's file within two seconds after
// sqlite3 was started. Ten seconds after the last write all POPs are equal.
func TestThirtyPOPs(t *testing.T) {
	needs.Declare(t, needs.Machine)
	const pops, transactions, each = 30, 40, 20
	r := harness.NewRand(t)
	m := harness.PlanMesh(t, 1, harness.NoHealthChecks, "EDGEPROXY_LOG_LEVEL=info")
	m.POPs[0].Start(t)
	for len(m.POPs) < pops {
		p := m.Add(t, harness.NoHealthChecks, "EDGEPROXY_LOG_LEVEL=info", "EDGEPROXY_JOIN="+randomSeeds(m, r, 3))
		p.Start(t)
	}
	harness.WaitForMesh(t, m.POPs...)

	ctx, stop := context.WithTimeout(t.Context(), harness.WaitTimeout)
	var all sync.WaitGroup
	defer all.Wait()
	defer stop()
	seen := make([]map[string]time.Time, pops)
	for i, p := range m.POPs {
		seen[i] = map[string]time.Time{}
		w := newWatcher(t, p)
		all.Go(func() { w.recordArrivals(ctx, seen[i], transactions*each) })
	}
	written, dead := map[string]time.Time{}, harness.RefusingAddr(t)
	for n := range transactions {
		var rows []harness.Row
		began := time.Now()
		for i := range each {
			x := harness.BackendRow(fmt.Sprintf("row-%02d-%02d", n, i), "sa", dead)
			x.Healthy = 0
			written[x.ID] = began
			rows = append(rows, x)
		}
		m.POPs[r.IntN(pops)].SQL(t, harness.InsertSQL(rows...))
	}
	last := time.Now()
	all.Wait() // asking for digests earlier would take the CPUs from the POPs
	if err := harness.WaitFor(harness.WaitTimeout, func() error { return checkDigests(m.POPs...) }); err != nil {
		t.Errorf("%v%s", err, harness.States(m.POPs...))
	}
	equal := time.Since(last)
	if equal > 10*time.Second {
		t.Errorf("all were equal %s after the last write, want at most 10 s", equal)
	}
	harness.WaitForEqualRows(t, harness.WaitTimeout, m.POPs...) // reading thirty files takes longer than replication to them

	var took []time.Duration
	for i := range m.POPs {
		for id, began := range written {
			at, arrived := seen[i][id]
			if !arrived {
				t.Fatalf("%s never had %s", m.POPs[i].Node, id)
			}
			took = append(took, at.Sub(began))
		}
	}
	slices.Sort(took)
	t.Logf("rows on %d POPs: %s; written within %s; all equal %s after the last", pops, harness.Quantiles(took), last.Sub(written["row-00-00"]).Round(time.Millisecond), equal.Round(time.Millisecond))
	if p99 := took[len(took)*99/100]; p99 > 2*time.Second {
		t.Errorf("p99 is %s, want at most 2 s", p99)
	}
}

// checkDigests returns an error unless all POPs report the same digest.
func checkDigests(pops ...*harness.POP) error {
	digest := ""
	for _, p := range pops {
		st, err := harness.GetJSON[api.Status](p, "status")
		if err != nil {
			return err
		}
		if digest != "" && st.Records.Digest != digest {
			return fmt.Errorf("%s has digest %q, %s %q", p.Node, st.Records.Digest, pops[0].Node, digest)
		}
		digest = st.Records.Digest
	}
	return nil
}

// randomSeeds returns the gossip addresses of n random POPs of the mesh, or of all if
// there are fewer.
func randomSeeds(m *harness.Mesh, r *rand.Rand, n int) string {
	var addrs []string
	for _, i := range r.Perm(len(m.POPs)) {
		if len(addrs) < n {
			addrs = append(addrs, m.POPs[i].Setting("EDGEPROXY_GOSSIP_ADDR"))
		}
	}
	return strings.Join(addrs, ",")
}

// recordArrivals stores in seen when each row came into the POP's file. It returns
// when seen has want rows, or when ctx ends.
func (w *watcher) recordArrivals(ctx context.Context, seen map[string]time.Time, want int) {
	for after := int64(0); len(seen) < want && ctx.Err() == nil; {
		rows, err := w.db.QueryContext(ctx, "SELECT rowid, id FROM backends WHERE rowid > ? ORDER BY rowid", after)
		now := time.Now()
		for err == nil && rows.Next() {
			var id string
			if err = rows.Scan(&after, &id); err == nil {
				seen[id] = now
			}
		}
		if rows != nil {
			rows.Close()
		}
		harness.WaitUntil(ctx, now.Add(50*time.Millisecond)) // thirty watchers share the CPUs with the POPs
	}
}
