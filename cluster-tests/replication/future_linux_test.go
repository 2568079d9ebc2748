package replication

import (
	wire "encoding/binary"
	"fmt"
	"strings"
	"testing"

	"github.com/edgeproxy/edgeproxy/api"
	"github.com/edgeproxy/edgeproxy/cluster-tests/internal/harness"
	"github.com/edgeproxy/edgeproxy/crdt"
	"github.com/edgeproxy/edgeproxy/internal/testkit/needs"
)

// rowFrame returns a frame with a row of backends. Its timestamp says that node
// wrote it at ms, in milliseconds of Unix time.
func (x *lyingPOP) rowFrame(node, id string, seq uint64, ms int64, weight int64) []byte {
	stamp := crdt.Stamp{Time: crdt.At(ms), Origin: crdt.Origin{Node: node, Epoch: 1}, Seq: seq}
	rec := crdt.Record{Table: "backends", PK: crdt.PK(crdt.TextValue(id))}
	for _, column := range []struct {
		name  string
		value crdt.Value
	}{{"app", crdt.TextValue("evil")}, {"weight", crdt.IntValue(weight)}} {
		rec.Cells = append(rec.Cells, crdt.Cell{Column: column.name, Value: column.value, Stamp: stamp})
	}
	d := crdt.Delta{Ranges: []crdt.Range{{Origin: stamp.Origin, From: seq - 1, To: seq}}, Records: []crdt.Record{rec}}
	return frame(2, d.Append(append(wire.AppendUvarint(nil, 0), 0, 0))) // no reply to a pull, no snapshot, no repair
}

// TestStampFrom2262: a peer with the cluster key sends rows with timestamps of
// the year 2262 and with the latest one that can be stored. All POPs quarantine
// them and name their origin. The rows can be written at once, also after
// restarts. A timestamp that is later still is refused.
func TestStampFrom2262(t *testing.T) {
	needs.Declare(t, needs.Time)
	const year2262, year6429, tooLate = 9_223_372_036_854, 1<<47 - 1, 1<<48 - 1
	m := harness.NewMesh(t, 3)
	p := m.POPs[0]
	m.AddRows(t, p, "known")

	evil := newLyingPOP(t, m.Key, "evil")
	what := evil.helloFrame("evil")
	for i, x := range []struct {
		id string
		ms int64
	}{{"known", year2262}, {"new", year2262}, {"end", year6429}, {"never", tooLate}} {
		what = append(what, evil.rowFrame("evil", x.id, uint64(i+1), x.ms, int64(1000+i))...)
	}
	if err := evil.sendBadStream(p, what, false); err != nil {
		t.Fatal(err)
	}
	waiting := func() error {
		for _, p := range m.POPs {
			list, err := harness.GetJSON[[]api.Quarantined](p, "quarantine")
			if err != nil {
				return err
			}
			names := ""
			for _, q := range list {
				names += " " + q.Row + " " + q.Time.Format("2006-01-02") + " " + q.Reason
			}
			for _, want := range []string{"backends/known 2262-04-11", "backends/new 2262-04-11", "backends/end 6429-10-17", "check the clock of evil/1"} {
				if !strings.Contains(names, want) {
					return fmt.Errorf("%s keeps apart%s, want %s", p.Node, names, want)
				}
			}
			if n := p.Status(t).Records.Quarantined; n != 3 {
				return fmt.Errorf("%s: %d rows wait", p.Node, n)
			}
		}
		return nil
	}
	harness.Eventually(t, harness.WaitTimeout, waiting)
	writable := func(round int) {
		t.Helper()
		for i, p := range m.POPs {
			weight := 10*round + i + 1
			p.SQL(t, fmt.Sprintf("UPDATE backends SET weight=%d WHERE id IN ('known','new','end')", weight))
			harness.WaitForResult(t, "SELECT DISTINCT weight FROM backends WHERE id IN ('known','new','end') AND app IS NOT 'evil'", fmt.Sprint(weight), m.POPs...)
		}
		harness.WaitForEqualRows(t, harness.ConvergeTimeout, m.POPs...)
	}
	m.AddRows(t, p, "new", "end")
	writable(1)
	for _, p := range m.POPs {
		p.Stop(t)
		p.Start(t)
	}
	harness.WaitForMesh(t, m.POPs...)
	harness.Eventually(t, harness.WaitTimeout, waiting)
	writable(2)
	for _, row := range []string{"backends/known", "backends/new", "backends/end"} {
		p.MustRun(t, "records", "quarantine", "drop", row)
	}
	writable(3)
}

func TestClosingNamesThePOPThatSetsARecordAside(t *testing.T) {
	needs.Declare(t, needs.Time)
	for reason, ms := range map[string]int64{"it holds changes in quarantine": 1<<47 - 1, "it has rejected a change": 1<<48 - 1} {
		t.Run(reason, func(t *testing.T) {
			needs.Declare(t)
			m := harness.NewMesh(t, 2)
			near, far, ahead := m.POPs[0], m.POPs[1], newLyingPOP(t, m.Key, "ahead")
			if err := ahead.sendBadStream(far, append(ahead.helloFrame("ahead"), ahead.rowFrame("ahead", "new", 1, ms, 1)...), false); err != nil {
				t.Fatal(err)
			}
			if strings.HasSuffix(reason, "quarantine") { // it counts only if the asking POP does not hold the record too
				harness.WaitForResult(t, "SELECT count(*) FROM crdt_quarantine", "1", m.POPs...)
				harness.ExpectExit(t, near, "client deny 192.0.2.6 --wait 30s", 0)
				near.MustRun(t, "records", "quarantine", "drop", "backends/new")
			}
			harness.AwaitReason(t, near, "client deny 192.0.2.7", far.Node+": "+reason)
		})
	}
}
