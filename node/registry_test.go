package node

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/api"
	"github.com/edgeproxy/edgeproxy/crdt/sqlite"
	"github.com/edgeproxy/edgeproxy/gossip/memnet"
	"github.com/edgeproxy/edgeproxy/internal/testkit/needs"
	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/node/internal/readiness"
	"github.com/edgeproxy/edgeproxy/node/internal/tables"
	"github.com/rs/zerolog"
)

// post sends a body to a POP's API.
func post(t testing.TB, n *Node, path, body string) (code int, text string) {
	t.Helper()
	return send(t, n, http.MethodPost, path, body)
}

// send sends a request to a POP's API, with the POP's run token.
func send(t testing.TB, n *Node, method, path, body string) (code int, text string) {
	t.Helper()
	req, err := http.NewRequest(method, "http://"+n.Addrs().API+path, strings.NewReader(body))
	if err != nil {
		t.Fatal(err)
	}
	req.Header.Set("Authorization", "Bearer "+n.runToken.Token)
	resp, err := http.DefaultClient.Do(req)
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()
	answer, err := io.ReadAll(resp.Body)
	if err != nil {
		t.Fatal(err)
	}
	return resp.StatusCode, string(answer)
}

// FuzzRegister: for any input the POP returns a valid HTTP response, and the database has
// neither a row that cannot be read nor only half of a registration.
func FuzzRegister(f *testing.F) {
	for _, seed := range []string{
		`{"id":"a","app":"web","region":"sa","ip":"10.0.0.1","port":80}`, `{"id":"a","app":"web","region":"sa","addr":"[::ffff:10.0.0.1]:80","weight":5,"hard_limit":1,"country":"br"}`,
		`{"id":"a","app":"web","region":"sa","ip":"127.0.0.1","port":80,"failing":"x"}`, `{"id":"\ud800","app":"web","region":"sa","ip":"fe80::1%eth0","port":80}`,
		`{"id":".","region":"sa","ip":"10.0.0.1","port":80}`, `{"id":null,"port":1e400}`, `{"failing":"no\u0000"}`, ``, `[]`, `{"id":"a","health_check":"","proxy_protocol":"v2","app":"","region":"us","ip":"10.1.1.1","port":65535}`,
	} {
		f.Add(seed, "a", `{"failing":"down"}`)
	}
	n := startLogging(f, zerolog.Nop(), readiness.DefaultWatchdogLimits)
	f.Fuzz(func(t *testing.T, body, id, heartbeatBody string) {
		code, text := post(t, n, "/api/v1/register", body)
		if code >= 500 || code != 201 && !json.Valid([]byte(text)) {
			t.Fatalf("%d %s", code, text)
		}
		if code, text := post(t, n, "/api/v1/heartbeat/"+fmt.Sprintf("%x", id), heartbeatBody); code >= 500 {
			t.Fatalf("heartbeat: %d %s", code, text)
		}
		if code == 201 {
			if _, text = post(t, n, "/api/v1/heartbeat/a", heartbeatBody); text == "" {
				t.Fatal("a heartbeat without an answer")
			}
		}
		img, err := n.db.Store().Read(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		exists := map[any]bool{}
		for _, row := range img.Backends {
			b, err := mesh.ParseBackend(row)
			isOwnApp := b.Addr.Addr().IsLoopback() && n.loopGuard.OperatorRefusal(nil, b.Addr) == "" // post has the run token
			if err != nil || n.loopGuard.AgentRefusal(nil, b.Addr) != "" && !isOwnApp {
				t.Fatalf("row %v: %v", row, err)
			}
			exists[row[0]] = true
		}
		for _, row := range img.Registrations {
			if _, _, err := mesh.ParseRegistration(row); err != nil || !exists[row[0]] {
				t.Fatalf("registration %v: %v, its backend is there: %v", row, err, exists[row[0]])
			}
		}
		if len(img.Registrations) != len(img.Backends) {
			t.Fatalf("%d registrations, %d backends", len(img.Registrations), len(img.Backends))
		}
		err = n.db.Store().Write(context.WithoutCancel(t.Context()), func(tx *sqlite.Tx) error {
			for id := range exists {
				if err := tables.DeleteBackend(tx, id.(string)); err != nil {
					return err
				}
			}
			return nil
		})
		if err != nil {
			t.Fatal(err)
		}
	})
}

// Many heartbeats cause few writes, but a heartbeat that changes routing is written at
// once.
func TestHeartbeatsAreWrittenSeldom(t *testing.T) {
	needs.Slow(t)
	parallelInRealTime(t)
	n := start(t, "EDGEPROXY_ALLOW_BACKENDS=127.0.0.0/8", "EDGEPROXY_HEARTBEAT_TTL_SECS=60")
	for i := range 20 {
		if code, text := post(t, n, "/api/v1/register", fmt.Sprintf(`{"id":"b-%d","app":"web","region":"sa","ip":"127.0.0.1","port":%d}`, i, 1000+i)); code != 201 {
			t.Fatalf("%d %s", code, text)
		}
	}
	before, began := n.db.Loader().Reads(), time.Now()
	for round := range 40 {
		for i := range 20 {
			if code, text := post(t, n, fmt.Sprintf("/api/v1/heartbeat/b-%d", i), ""); code != 200 || !strings.Contains(text, `"ttl_secs":60`) {
				t.Fatalf("%d %s", code, text)
			}
		}
		if round%10 == 0 {
			<-time.After(250 * time.Millisecond)
		}
	}
	// 800 heartbeats; at most one write a second, plus reads for other reasons
	if reads, most := n.db.Loader().Reads()-before, uint64(4+4*time.Since(began)/time.Second); reads > most {
		t.Errorf("the tables were read %d times in %s, want at most %d", reads, time.Since(began), most)
	}
	if code, _ := post(t, n, "/api/v1/heartbeat/b-7", `{"failing":"no"}`); code != 200 {
		t.Fatal(code)
	}
	if b, _ := n.router.Snapshot().Backend("b-7"); b == nil || !b.Failing() {
		t.Errorf("after a heartbeat that says so it is %+v", b)
	}
	if code, _ := post(t, n, "/api/v1/heartbeat/b-7", ""); code != 200 {
		t.Fatal(code)
	}
	if b, _ := n.router.Snapshot().Backend("b-7"); b == nil || b.Failing() {
		t.Errorf("after the next heartbeat it is %+v", b)
	}
}

// Ending a registration removes neither a static backend nor one that has moved to another
// address.
func TestUnregister(t *testing.T) {
	n := start(t, "EDGEPROXY_ALLOW_BACKENDS=127.0.0.0/8")
	if code, text := post(t, n, "/api/v1/backends", `{"id":"static","region":"sa","ip":"127.0.0.1","port":1}`); code != 201 {
		t.Fatalf("%d %s", code, text)
	}
	if code, text := post(t, n, "/api/v1/register", `{"id":"a","app":"web","region":"sa","ip":"::ffff:127.0.0.1","port":2}`); code != 201 {
		t.Fatalf("%d %s", code, text)
	}
	for _, c := range []struct {
		query string
		code  int
	}{
		{"none?registered=true", 404}, {"static?registered=true", 409}, {"static?registered=true&addr=127.0.0.1:1", 409},
		{"a?registered=true&addr=127.0.0.1:1", 409}, {"a?registered=true&addr=127.0.0.2:2", 409}, {"a?addr=127.0.0.1:2", 400},
		{"a?registered=yes", 400}, {"static?Registered=true", 400}, {"static?regsitered=true", 400}, {"a?registered=true&addr=x", 400}, {"a?registered=true&addr=[::ffff:127.0.0.1]:2", 204}, {"a?registered=true", 404}, {"static", 204},
	} {
		if code, _ := send(t, n, http.MethodDelete, "/api/v1/backends/"+c.query, ""); code != c.code {
			t.Errorf("DELETE %s: %d, want %d", c.query, code, c.code)
		}
	}
}

// A POP that may lack records of the others does not create a backend that they may have.
// It tells the agent to ask another POP.
func TestRegisterBeforeTheFirstExchange(t *testing.T) {
	simulateEmpty(t, 24*time.Hour, memnet.Config{}, func(t *testing.T, m *virtualMesh) {
		m.env = []string{"EDGEPROXY_ALLOW_BACKENDS=198.51.100.0/24"}
		m.add(public) // the seed stays off
		p := m.add(public)
		p.start()
		<-p.Ready()
		expect := func(when string, want error) {
			t.Helper()
			_, heartbeatErr := p.Heartbeat(t.Context(), "a", api.Heartbeat{})
			_, registerErr := p.Register(t.Context(), api.Registration{ID: new("a"), App: new("a"), Region: new("eu"), Addr: new("198.51.100.1:3000")})
			for call, err := range map[string]error{"heartbeat": heartbeatErr, "register": registerErr} {
				lacksRemedy := err != nil && !strings.Contains(err.Error(), "ask another POP")
				if !errors.Is(err, want) || lacksRemedy {
					t.Errorf("%s %s: %v, want %v", call, when, err, want)
				}
			}
		}
		expect("without a row", api.ErrUnavailable)
		m.must(p.create("a"))
		expect("with a row whose registration may still arrive", api.ErrUnavailable)
		m.must(p.db.Store().Write(t.Context(), func(tx *sqlite.Tx) error {
			return tx.Put(sqlite.Registrations, "a", map[string]any{"pop": "eu", "heartbeat_ms": time.Now().UnixMilli(), "ttl_secs": 60})
		}))
		m.must(p.db.Loader().CatchUp(t.Context()))
		expect("with a registration", nil)
	})
}

// TestManyFlips: of many changes of health at the same time, none is lost.
func TestManyFlips(t *testing.T) {
	parallelInRealTime(t)
	n := start(t, "EDGEPROXY_ALLOW_BACKENDS=127.0.0.0/8")
	const many = 64
	for i := range many {
		if code, text := post(t, n, "/api/v1/register", fmt.Sprintf(`{"id":"b-%d","app":"web","region":"sa","ip":"127.0.0.1","port":%d}`, i, 1000+i)); code != 201 {
			t.Fatalf("%d %s", code, text)
		}
	}
	var flips sync.WaitGroup
	for i := range many {
		flips.Go(func() {
			if _, err := n.Heartbeat(t.Context(), fmt.Sprintf("b-%d", i), api.Heartbeat{Failing: "no"}); err != nil {
				t.Error(err)
			}
		})
	}
	flips.Wait()
	for i := range many {
		if b, ok := n.router.Snapshot().Backend(fmt.Sprintf("b-%d", i)); !ok || !b.Failing() {
			t.Errorf("b-%d is %+v", i, b)
		}
	}
}

// TestNamesAreAsked: a new backend needs an app, and an id that people can read and type.
// An existing backend can omit the app.
func TestNamesAreAsked(t *testing.T) {
	n := start(t)
	const rest = `"region":"sa","ip":"10.0.0.9","port":80}`
	for _, c := range []struct{ path, body, field string }{
		{"register", `{"id":"a",` + rest, "app"},
		{"register", `{"id":" a","app":"web",` + rest, "id"}, {"backends", `{"id":" a",` + rest, "id"},
		{"register", `{"id":"a\u00a0","app":"web",` + rest, "id"}, {"backends", `{"id":"a\u2003",` + rest, "id"},
		{"register", `{"id":"a\ud800","app":"web",` + rest, "id"}, {"backends", `{"id":"\ufffdb",` + rest, "id"},
	} {
		if code, text := post(t, n, "/api/v1/"+c.path, c.body); code != 400 || !strings.Contains(text, `"field":"`+c.field+`"`) {
			t.Errorf("%s %s: %d %s, want 400 and %s named", c.path, c.body, code, text, c.field)
		}
	}
	if l, err := n.Backends(t.Context()); err != nil || l.Total != 0 {
		t.Errorf("after what was refused: %+v, %v", l, err)
	}
	for _, body := range []string{`{"id":"a","app":"web",` + rest, `{"id":"a",` + rest, `{"id":"b","app":"",` + rest} {
		if code, text := post(t, n, "/api/v1/register", body); code != 201 {
			t.Errorf("%s: %d %s", body, code, text)
		}
	}
	if b, err := n.Backend(t.Context(), "a"); err != nil || b.App != "web" {
		t.Errorf("registered again without the app: %+v, %v", b, err)
	}
	execute(t, n, "INSERT INTO backends (id, app, region, wg_ip, port) VALUES (' c', 'web', 'us', '10.0.0.9', 80)")
	if b, err := n.UpdateBackend(t.Context(), " c", api.Patch{Draining: new(true)}); err != nil || b.State != "draining" {
		t.Errorf("drained by its name: %+v, %v", b, err)
	}
}
