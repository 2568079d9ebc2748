package replication

import (
	"bufio"
	"bytes"
	"compress/lzw"
	"crypto/aes"
	"crypto/cipher"
	crand "crypto/rand"
	"crypto/tls"
	"encoding/base64"
	wire "encoding/binary"
	"fmt"
	"io"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/cluster-tests/internal/harness"
	"github.com/edgeproxy/edgeproxy/crdt"
	"github.com/edgeproxy/edgeproxy/crdt/crdttest"
	"github.com/edgeproxy/edgeproxy/internal/testkit/needs"
)

// Kinds of frames on a record stream.
const (
	frameHello = 1
	frameDelta = 2
)

// recordStream is a record stream on which a POP has accepted the lying POP.
type recordStream struct {
	*tls.Conn
	ended chan struct{} // closed when the POP has ended it
}

// openStream opens a record stream to a POP. The lying POP never answers what the POP
// sends on it. The stream is closed when the test ends.
func (x *lyingPOP) openStream(t testing.TB, p *harness.POP) *recordStream {
	t.Helper()
	c, err := x.dial(p)
	if err != nil {
		t.Fatal(err)
	}
	s := &recordStream{Conn: c, ended: make(chan struct{})}
	if _, err := s.Write(x.helloFrame(x.creds.Node())); err != nil {
		t.Fatal(err)
	}
	in := bufio.NewReader(s.Conn)
	var head [5]byte
	if _, err := io.ReadFull(in, head[:]); err != nil || head[4] != frameHello {
		t.Fatalf("not let in by %s: kind %d, %v", p.Node, head[4], err)
	}
	go func() {
		defer close(s.ended)
		_, _ = io.Copy(io.Discard, in)
	}()
	t.Cleanup(func() {
		c.NetConn().Close()
		<-s.ended
	})
	return s
}

// sendRecords sends records as if they had just been written.
func (s *recordStream) sendRecords(d crdt.Delta) error {
	_, err := s.Write(frame(frameDelta, d.Append([]byte{0, 0, 0}))) // no reply to a pull, no snapshot, no repair
	return err
}

func recordKey(table, id string) crdt.Key {
	return crdt.Key{Table: table, PK: crdt.PK(crdt.TextValue(id))}
}

func crdtNow() crdt.Time { return crdt.At(time.Now().UnixMilli()) }

// backendColumns returns values for all columns of a backend, and for the columns more.
func backendColumns(more ...string) map[string]crdt.Value {
	all := map[string]crdt.Value{
		"app": crdt.TextValue("myapp"), "region": crdt.TextValue("us"), "wg_ip": crdt.TextValue("127.0.0.1"), "port": crdt.IntValue(9),
		"healthy": crdt.IntValue(0), "weight": crdt.IntValue(1), "soft_limit": crdt.IntValue(10), "hard_limit": crdt.IntValue(10), "deleted": crdt.IntValue(0),
	}
	for _, name := range more {
		all[name] = crdt.TextValue("much")
	}
	return all
}

// TestLiar: a peer with the cluster key sends records that no peer may send.
// The POP refuses them and logs their names. It accepts the valid record in the
// same frame, and the other POPs get only that one. Packets that expand to 100
// MB are not decompressed, and a flood of rows takes a bounded amount of
// memory.
func TestLiar(t *testing.T) {
	needs.Declare(t, needs.Landing, needs.Stopwatch, needs.Time)
	m := harness.NewMesh(t, 3, harness.NoHealthChecks, harness.LongConnectTimeout)
	p, other := m.POPs[0], m.POPs[1]
	other.SQL(t, harness.InsertSQL(harness.StartBackend(t, "sa-1", "sa").Row()))
	harness.WaitForEqualRows(t, harness.ConvergeTimeout, m.POPs...)
	for _, x := range m.POPs {
		x.WaitFor(t, func() error { return x.CheckBackend("", "sa-1") })
	}
	before := p.ResidentMemory(t)
	evil := newLyingPOP(t, m.Key, "evil")
	s := evil.openStream(t, p)

	own := crdttest.NewReplica(crdt.Origin{Node: "evil", Epoch: 1})
	theirs := crdttest.NewReplica(crdt.Origin{Node: other.Node, Epoch: 4_000_000_000})
	var d crdt.Delta
	add := func(r *crdttest.Replica, k crdt.Key, values map[string]crdt.Value) {
		one := r.Write(k, crdtNow(), values)
		d.Records, d.Ranges = append(d.Records, one.Records...), append(d.Ranges, one.Ranges...)
	}
	add(own, recordKey("payroll", "x"), backendColumns())
	long := backendColumns()
	long["app"] = crdt.TextValue(strings.Repeat("x", 40<<10))
	add(own, recordKey("backends", "too-long"), long)
	add(theirs, recordKey("pops", other.Node), map[string]crdt.Value{"connections": crdt.IntValue(1 << 40)})
	add(theirs, recordKey("backend_load", other.Node), map[string]crdt.Value{"backend": crdt.TextValue("sa-1"), "connections": crdt.IntValue(1 << 40)})
	add(own, recordKey("backends", "beside"), backendColumns("salary"))
	if err := s.sendRecords(d); err != nil {
		t.Fatal(err)
	}
	harness.WaitForResult(t, "SELECT id, soft_limit FROM backends WHERE id <> 'sa-1'", "beside|10", m.POPs...)
	p.ExpectLog(t, `"level":"warn"`, "rejected records (row changes) from another POP", `"peer":"evil"`, "payroll", "too-long", "pops "+`\"`+other.Node, "backend_load")
	for _, x := range m.POPs {
		if got := x.SQL(t, "SELECT count(*) FROM sqlite_schema WHERE name='payroll';\nSELECT count(*) FROM pragma_table_info('backends') WHERE name='salary';\nSELECT max(connections) < 1000 FROM pops"); got != "0\n0\n1\n" {
			t.Errorf("%s: table, column, connections: %q", x.Node, got)
		}
	}

	packet := decompressionBomb(t, m.Key)
	for range 20 {
		if err := sendBadUDP(harness.ReachableAddr(p.Gossip), packet); err != nil {
			t.Fatal(err)
		}
	}
	_ = s.Close() // the POP may have closed it, because it was silent for too long
	s = evil.openStream(t, p)
	testRowFlood(t, m, s, own, sizeFor(t, 3_000, 20_000, 200_000), before)
	_ = s.Close() // else the POP would count the lying POP as a peer, until it was silent for too long
	for _, x := range m.POPs {
		if x.Log.CheckLine("panic") == nil {
			t.Errorf("%s panicked", x.Node)
		}
		if x.Log.CheckLine("decompressed message") == nil {
			t.Errorf("%s unpacked a bomb", x.Node)
		}
	}
	harness.WaitForMesh(t, m.POPs...)
	harness.CheckReplication(t, "after", m.POPs...)
	if needs.Long() {
		evil.openStream(t, p).checkIdleTimeout(t)
	}
}

// testRowFlood sends many rows over the stream of the lying POP, as fast as possible.
// Meanwhile the writes of another POP must reach all POPs, and clients must be
// served. Memory may grow only by what the rows need; before is its use at the
// start, in bytes.
func testRowFlood(t *testing.T, m *harness.Mesh, s *recordStream, liar *crdttest.Replica, rows, before int) {
	t.Helper()
	p, other := m.POPs[0], m.POPs[1]
	var flood sync.WaitGroup
	defer flood.Wait()
	done := make(chan struct{})
	flood.Go(func() {
		defer close(done)
		var d crdt.Delta
		for i := range rows {
			one := liar.Write(recordKey("backends", fmt.Sprintf("flood-%07d", i)), crdtNow(), backendColumns())
			d.Records, d.Ranges = append(d.Records, one.Records...), append(d.Ranges, one.Ranges...)
			if len(d.Records) == 500 {
				if err := s.sendRecords(d); err != nil {
					t.Errorf("let go after %d rows: %v", i, err)
					return
				}
				d = crdt.Delta{}
			}
		}
	})
	var took []time.Duration
	dead := harness.RefusingAddr(t)
	for flooding := true; flooding; {
		select {
		case <-done:
			flooding = false
		default:
		}
		id := fmt.Sprintf("honest-%d", len(took))
		began := time.Now()
		other.SQL(t, fmt.Sprintf("INSERT INTO backends (id, region, wg_ip, port, healthy) VALUES ('%s', 'us', '%s', %d, 0)", id, dead.Addr(), dead.Port()))
		harness.WaitForResult(t, "SELECT count(*) FROM backends WHERE id='"+id+"'", "1", m.POPs...)
		took = append(took, time.Since(began))
		for _, x := range m.POPs {
			if err := x.CheckBackend("", "sa-1"); err != nil {
				t.Errorf("%s, meanwhile: %v", x.Node, err)
			}
		}
	}
	harness.WaitForResult(t, "SELECT count(*) FROM backends WHERE id LIKE 'flood-%'", fmt.Sprint(rows), m.POPs...)
	after := p.ResidentMemory(t)
	t.Logf("%d rows of a liar; meanwhile others' rows were everywhere after %s; memory %d MB, then %d MB", rows, harness.Quantiles(took), before>>20, after>>20)
	if most := before + 128<<20 + rows*4000; after > most && !harness.RaceDetector {
		t.Errorf("memory grew from %d to %d MB", before>>20, after>>20)
	}
}

// checkIdleTimeout checks that the POP ends a stream on which its peer sends nothing for
// long.
func (s *recordStream) checkIdleTimeout(t *testing.T) {
	t.Helper()
	began := time.Now()
	select {
	case <-s.ended:
		t.Logf("a stream without a word was ended after %s", time.Since(began).Round(time.Second))
	case <-time.After(harness.WaitTimeout):
		t.Error("a peer that says nothing is kept for ever")
	}
}

// decompressionBomb returns a packet of the membership protocol, encrypted with the cluster
// key, that becomes 100 MB when it is decompressed.
func decompressionBomb(t testing.TB, clusterKey string) []byte {
	t.Helper()
	var packed bytes.Buffer
	w := lzw.NewWriter(&packed, lzw.LSB, 8)
	zeros := make([]byte, 1<<20)
	for packed.Len() < 55_000 {
		if _, err := w.Write(zeros); err != nil {
			t.Fatal(err)
		}
	}
	if err := w.Close(); err != nil {
		t.Fatal(err)
	}
	// The format of memberlist: the type of the message, then {"Algo": 0,
	// "Buf": packed} as msgpack.
	body := append([]byte{9, 0x82, 0xa4}, "Algo\x00\xa3Buf\xda"...)
	body = append(wire.BigEndian.AppendUint16(body, uint16(packed.Len())), packed.Bytes()...)
	secret, err := base64.StdEncoding.DecodeString(clusterKey)
	if err != nil {
		t.Fatal(err)
	}
	block, err := aes.NewCipher(secret)
	if err != nil {
		t.Fatal(err)
	}
	gcm, err := cipher.NewGCM(block)
	if err != nil {
		t.Fatal(err)
	}
	nonce := make([]byte, gcm.NonceSize())
	crand.Read(nonce)
	return gcm.Seal(append([]byte{1}, nonce...), nonce, body, nil) // version 1: no padding
}
