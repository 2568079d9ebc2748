package node

import (
	"encoding/hex"
	"encoding/json"
	"math"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/api"
	"github.com/edgeproxy/edgeproxy/config"
	"github.com/edgeproxy/edgeproxy/crdt"
	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/node/internal/tables"
	"github.com/edgeproxy/edgeproxy/proxy/route"
	"github.com/rs/zerolog"
)

// FuzzRows: no value in a replicated table makes a POP panic, or keeps it from loading its rows. That would
// repeat at every POP and every start. The listeners and DNS are not covered.
//
// Each input replaces one value of a valid set-up by text, and further values by those that edits selects.
func FuzzRows(f *testing.F) {
	valid := validRows(f)
	for r, row := range valid {
		last := len(row) - 2 // its last column
		f.Add(uint8(r), uint8(last), row[1+last], []byte{byte(r + 1), byte(r), byte(r)})
	}
	n := idlePOP(f)
	peer := &rowSender{to: n}
	peer.send(f, parseRows(valid))
	if problems := n.router.Snapshot().Problems; len(problems) > 1 { // the host name is never resolved
		f.Fatalf("the set-up is not valid: %v", problems)
	}
	f.Fuzz(func(t *testing.T, row, column uint8, text string, edits []byte) {
		rows := parseRows(valid)
		set := func(row, column uint8, v crdt.Value) {
			values := rows[int(row)%len(rows)].values
			values[int(column)%len(values)] = v
		}
		for ; len(edits) >= 3; edits = edits[3:] {
			set(edits[0], edits[1], oddValues[int(edits[2])%len(oddValues)])
		}
		set(row, column, parseValue(text))
		peer.send(t, rows)
		useRows(t, n)
		loadAsAtStart(t, n)
	})
}

// oddValues are values that mutations of a text seldom reach.
var oddValues = []crdt.Value{
	{}, crdt.IntValue(0), crdt.IntValue(1), crdt.IntValue(-1), crdt.IntValue(100), crdt.IntValue(65536), crdt.IntValue(math.MaxInt32),
	crdt.IntValue(1 << 48), crdt.IntValue(math.MaxInt64), crdt.IntValue(math.MinInt64), crdt.RealValue(0.5), crdt.RealValue(math.Inf(1)),
	crdt.BlobValue(nil), crdt.BlobValue([]byte("site")), crdt.TextValue(""), crdt.TextValue(" "), crdt.TextValue(","), crdt.TextValue("\x00\xff"),
	crdt.TextValue("null"), crdt.TextValue("[null]"), crdt.TextValue("[{}]"), crdt.TextValue("site"), crdt.TextValue("self"),
	crdt.TextValue("::ffff:0.0.0.0/96"), crdt.TextValue("fe80::1%lo"), crdt.TextValue(strings.Repeat("é.", 1000)),
}

// validRows returns rows of every replicated table. Each has the name of its table, and then texts for parseValue.
func validRows(t testing.TB) (rows [][]string) {
	body, err := os.ReadFile("testdata/valid_rows.json")
	if err == nil {
		err = json.Unmarshal(body, &rows)
	}
	if err != nil {
		t.Fatal(err)
	}
	for _, table := range mesh.Tables {
		if !slices.ContainsFunc(rows, func(row []string) bool { return row[0] == table.Name }) {
			t.Fatalf("add a row of %s to testdata/valid_rows.json", table.Name)
		}
	}
	return rows
}

type tableRow struct {
	table  string
	values []crdt.Value
}

func (r tableRow) key() crdt.Key { return crdt.Key{Table: r.table, PK: crdt.PK(r.values[0])} }

func parseRows(texts [][]string) []tableRow {
	rows := make([]tableRow, len(texts))
	for i, row := range texts {
		rows[i].table = row[0]
		for _, text := range row[1:] {
			rows[i].values = append(rows[i].values, parseValue(text))
		}
	}
	return rows
}

// parseValue returns NULL for "", an integer for digits, a blob for x' with hex digits, and otherwise the text.
func parseValue(text string) crdt.Value {
	if text == "" {
		return crdt.Value{}
	}
	if number, err := strconv.ParseInt(text, 10, 64); err == nil {
		return crdt.IntValue(number)
	}
	if digits, ok := strings.CutPrefix(text, "x'"); ok {
		blob, _ := hex.DecodeString(digits) // as far as it is valid
		return crdt.BlobValue(blob)
	}
	return crdt.TextValue(text)
}

// idlePOP returns a POP that is built but does not run, so it neither dials nor opens the addresses in its rows.
func idlePOP(t testing.TB) *Node {
	cfg, _, err := config.Load(nil, []string{
		"EDGEPROXY_DB_PATH=" + filepath.Join(t.TempDir(), "routing.db"), "EDGEPROXY_NODE_ID=self", "EDGEPROXY_PUBLIC_ZONE=example.com",
		"EDGEPROXY_LISTEN_ADDR=127.0.0.1:0", "EDGEPROXY_API_ADDR=127.0.0.1:0", "EDGEPROXY_DNS_ADDR=127.0.0.1:0",
		"EDGEPROXY_GOSSIP_ADDR=127.0.0.1:0", "EDGEPROXY_SYNC_ADDR=127.0.0.1:0",
	}, nil)
	if err != nil {
		t.Fatal(err)
	}
	n := New(cfg, Options{Version: "test"}, zerolog.Nop())
	t.Cleanup(func() { _ = n.stop() })
	if err := n.start(t.Context()); err != nil {
		t.Fatal(err)
	}
	ended, err := n.db.Replication().Membership.Join(t.Context(), cfg.GossipAddr, n.readiness.State()) // status needs it
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { <-ended })
	return n
}

// rowSender stands for another POP.
type rowSender struct {
	to    *Node
	sent  map[crdt.Key]tableRow
	clock crdt.Clock
	seq   uint64
}

// send replaces the rows that it has sent before, and lets the POP load them.
func (s *rowSender) send(t testing.TB, rows []tableRow) {
	next := map[crdt.Key]tableRow{}
	for _, row := range rows {
		next[row.key()] = row
	}
	var delta crdt.Delta
	for key := range s.sent {
		if _, stays := next[key]; !stays {
			delta.Records = append(delta.Records, crdt.Record{Key: key, Dead: s.stamp()})
		}
	}
	for key, row := range next {
		if !slices.Equal(s.sent[key].values, row.values) {
			delta.Records = append(delta.Records, s.record(row))
		}
	}
	s.sent = next
	if _, err := s.to.db.Store().Apply(t.Context(), "us", delta); err != nil {
		t.Fatalf("apply: %v", err)
	}
	if err := s.to.db.Loader().Refresh(t.Context()); err != nil {
		t.Fatalf("load: %v", err)
	}
}

func (s *rowSender) stamp() crdt.Stamp {
	s.seq++
	return crdt.Stamp{Time: s.clock.Next(crdt.At(time.Now().UnixMilli()), 0), Origin: crdt.Origin{Node: "us", Epoch: 1}, Seq: s.seq}
}

func (s *rowSender) record(row tableRow) crdt.Record {
	record, stamp := crdt.Record{Key: row.key()}, s.stamp()
	for i, name := range mesh.Tables.Get(row.table).Names()[1:] {
		record.Cells = append(record.Cells, crdt.Cell{Column: name, Value: row.values[i+1], Stamp: stamp})
	}
	slices.SortFunc(record.Cells, func(a, b crdt.Cell) int { return strings.Compare(a.Column, b.Column) })
	return record
}

// useRows asks the router, the warnings and the history, and writes the telemetry.
func useRows(t *testing.T, n *Node) {
	ctx, client := t.Context(), netip.MustParseAddr("203.0.113.7")
	for _, app := range []string{"", "site", "myapp"} {
		query := route.Query{App: app, Client: client}
		n.router.Rank(query, "", 8, time.Now(), 1)
		if choice := n.router.Pick(query, nil, time.Now(), 1); choice.Slot != nil {
			choice.Slot.Release(0)
		}
		_, _ = n.Explain(ctx, client, app) // the app may be gone
	}
	n.losses.Check(ctx)
	n.db.Loader().WriteTelemetry(ctx, time.Now())
	_, _ = n.Changes(ctx, api.ChangeQuery{}) // a change may be unreadable
	status, err := n.Status(ctx)
	if err == nil {
		_, err = json.Marshal(status)
	}
	if err != nil {
		t.Fatalf("status: %v", err)
	}
}

// loadAsAtStart reads all rows with a new loader. The POP's own loader reads only the changes.
func loadAsAtStart(t *testing.T, n *Node) {
	publish := func(u tables.Update) *mesh.Snapshot { return u.Snapshot }
	if err := tables.NewLoader(tables.LoaderConfig{Self: n.self}, n.db.Store(), publish, zerolog.Nop()).Refresh(t.Context()); err != nil {
		t.Fatalf("load all rows: %v", err)
	}
}
