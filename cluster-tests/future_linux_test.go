package clustertests

import (
	wire "encoding/binary"
	"fmt"
	"strings"
	"testing"

	"github.com/edgeproxy/edgeproxy/api"
	"github.com/edgeproxy/edgeproxy/cluster-tests/internal/harness"
	"github.com/edgeproxy/edgeproxy/crdt"
)

// rowFrame returns a frame with a row of backends. Its timestamp says that node
// wrote it at ms, in milliseconds of Unix time.
func (x *lyingPOP) rowFrame(node, id string, seq uint64, ms int64, weight int64) []byte {
	stamp := crdt.Stamp{Time: crdt.At(ms), Origin: crdt.Origin{Node: node, Epoch: 1}, Seq: seq}
	rec := crdt.Record{Key: crdt.Key{Table: "backends", PK: crdt.PK(crdt.TextValue(id))}}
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
	harness.SkipUnlessEnabled(t, "long") // three POPs, restarted
	t.Parallel()
	const year2262, year6429, tooLate = 9_223_372_036_854, 1<<47 - 1, 1<<48 - 1
	m := harness.NewMesh(t, 3)
	p := m.POPs[0]
	p.SQL(t, harness.InsertSQL(harness.BackendRow("known", "sa", harness.RefusingAddr(t))))
	harness.WaitForEqualRows(t, harness.ConvergeTimeout, m.POPs...)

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
			st, err := harness.GetJSON[api.Status](p, "status")
			if err == nil && st.Records.Quarantined != 3 {
				err = fmt.Errorf("%s: %d rows wait", p.Node, st.Records.Quarantined)
			}
			if err != nil {
				return err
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
	p.SQL(t, harness.InsertSQL(harness.BackendRow("new", "sa", harness.RefusingAddr(t)), harness.BackendRow("end", "sa", harness.RefusingAddr(t))))
	harness.WaitForEqualRows(t, harness.ConvergeTimeout, m.POPs...)
	writable(1)
	for _, p := range m.POPs {
		p.Stop(t)
		p.Start(t)
	}
	harness.WaitForMesh(t, m.POPs...)
	harness.Eventually(t, harness.WaitTimeout, waiting)
	writable(2)
	for _, row := range []string{"backends/known", "backends/new", "backends/end"} {
		if err := p.RunCommand("records", "quarantine", "drop", row); err != nil {
			t.Error(err)
		}
	}
	writable(3)
}
