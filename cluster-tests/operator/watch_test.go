package operator

import (
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"net/http"
	"net/url"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/api"
	"github.com/edgeproxy/edgeproxy/cluster-tests/internal/harness"
	"github.com/edgeproxy/edgeproxy/internal/testkit/needs"
)

// follower is a client of a POP's event stream. It keeps the current state of
// every key.
type follower struct {
	p         *harness.POP
	kinds     string
	lastID    string
	states    map[string]json.RawMessage // by kind/key
	changeIDs map[string]bool            // ids of changes since the last reset
	resets    []string                   // reasons
	ready     bool
	lagged    uint64
	endReason string // why the stream ended
}

func newFollower(p *harness.POP, kinds string) *follower {
	return &follower{p: p, kinds: kinds, states: map[string]json.RawMessage{}, changeIDs: map[string]bool{}}
}

// open requests a stream. The caller closes the body of the response.
func (f *follower) open(ctx context.Context, header ...string) (*http.Response, error) {
	q := url.Values{}
	if f.lastID != "" {
		q.Set("from", f.lastID)
	}
	if f.kinds != "" {
		q.Set("kind", f.kinds)
	}
	req, err := http.NewRequestWithContext(ctx, "GET", "http://"+harness.ReachableAddr(f.p.APIAddr())+"/api/v1/watch?"+q.Encode(), nil)
	if err != nil {
		return nil, err
	}
	f.p.Authorize(req)
	for _, h := range header {
		name, value, _ := strings.Cut(h, ": ")
		req.Header.Set(name, value)
	}
	streams := &http.Client{Transport: harness.HTTPClient.Transport}
	return streams.Do(req)
}

// follow opens a stream and reads it until done returns true. If ctx ends
// first, it returns an error.
func (f *follower) follow(ctx context.Context, done func() bool) error {
	ctx, cut := context.WithCancel(ctx)
	defer cut()
	resp, err := f.open(ctx)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	if resp.StatusCode != http.StatusOK {
		body, _ := harness.ReadAll(resp.Body)
		return fmt.Errorf("status %d: %s", resp.StatusCode, body)
	}
	return f.read(resp.Body, done)
}

func (f *follower) read(from io.Reader, done func() bool) error {
	f.ready, f.endReason = false, ""
	lines := bufio.NewReader(from)
	for !done() {
		line, err := lines.ReadBytes('\n')
		if err != nil {
			return err // an incomplete line is ignored
		}
		var e api.Event
		if err := json.Unmarshal(line, &e); err != nil {
			return fmt.Errorf("%q: %w", line, err)
		}
		if err := f.apply(e); err != nil {
			return err
		}
	}
	return nil
}

// apply updates the follower with an event. It returns an error if a change
// comes twice, or the type is unknown.
func (f *follower) apply(e api.Event) error {
	name := e.Kind + "/" + e.Key
	switch e.Type {
	case "reset":
		f.states, f.changeIDs = map[string]json.RawMessage{}, map[string]bool{}
		f.resets = append(f.resets, e.Reason)
	case "ready":
		f.ready = true
	case "lag":
		f.lagged += e.Missed
	case "end":
		f.endReason = e.Reason
	case "change", "delete":
		if f.changeIDs[e.ID] {
			return fmt.Errorf("%s %s comes twice, with id %s", e.Type, name, e.ID)
		}
		f.changeIDs[e.ID] = true
		if e.Type == "delete" {
			delete(f.states, name)
		} else {
			f.states[name] = e.State
		}
	case "heartbeat":
	default:
		return fmt.Errorf("event of type %q", e.Type)
	}
	f.lastID = e.ID
	return nil
}

// weights returns the weights of the backends that the follower knows, by id.
func (f *follower) weights() map[string]int64 {
	all := map[string]int64{}
	for name, state := range f.states {
		if id, is := strings.CutPrefix(name, "backend/"); is {
			var b api.BackendState
			_ = json.Unmarshal(state, &b) // on an error the weight is 0
			all[id] = b.Weight
		}
	}
	return all
}

// catchUp follows the stream until it has sent all current states.
func (f *follower) catchUp(t testing.TB) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), harness.WaitTimeout)
	defer cancel()
	if err := f.follow(ctx, func() bool { return f.ready }); err != nil {
		t.Fatal(err)
	}
}

// tableWeights returns the weights in the POP's database, by backend.
func tableWeights(t testing.TB, p *harness.POP) map[string]int64 {
	t.Helper()
	all := map[string]int64{}
	for line := range strings.Lines(p.SQL(t, "SELECT id, weight FROM backends")) {
		id, text, _ := strings.Cut(strings.TrimSpace(line), "|")
		all[id], _ = strconv.ParseInt(text, 10, 64)
	}
	return all
}

// TestWatcherCutAndResumed: a watcher's connection is cut 30 times (100 in
// the long form), while sqlite3 makes 50 writes a second on two POPs. The
// watcher gets the last state of every key and no change twice, and is reset
// only once, at the start.
func TestWatcherCutAndResumed(t *testing.T) {
	needs.Declare(t, needs.Time)
	cuts := harness.Rounds(30, 100)
	m := harness.NewMesh(t, 2, harness.NoHealthChecks)
	random := harness.NewRand(t)
	ctx, stop := context.WithCancel(t.Context())
	writers := []*harness.SQLSession{harness.OpenSQL(t, m.POPs[0].DB), harness.OpenSQL(t, m.POPs[1].DB)}
	var writing sync.WaitGroup
	var writes atomic.Int64
	deletes := 0
	writing.Go(func() {
		ticker := time.NewTicker(20 * time.Millisecond) // 50 a second
		defer ticker.Stop()
		for ; ctx.Err() == nil; writes.Add(1) {
			id := fmt.Sprintf("b%02d", random.IntN(20))
			statement := fmt.Sprintf("INSERT INTO backends VALUES('%s','shop','sa','10.0.0.1',80,1,%d,1,0,0) ON CONFLICT(id) DO UPDATE SET weight=excluded.weight", id, writes.Load()+1)
			if random.IntN(4) == 0 {
				statement = fmt.Sprintf("DELETE FROM backends WHERE id='%s'", id)
				deletes++
			}
			writers[random.IntN(2)].Exec(t, statement)
			select {
			case <-ticker.C:
			case <-ctx.Done():
			}
		}
	})
	f := newFollower(m.POPs[1], "backend")
	for i, began := 0, time.Now(); i < cuts || writes.Load() < int64(cuts/2) && time.Since(began) < harness.WaitTimeout; i++ {
		reading, cut := context.WithTimeout(t.Context(), time.Duration(10+i%40)*time.Millisecond)
		err := f.follow(reading, func() bool { return false })
		if !errors.Is(err, context.DeadlineExceeded) {
			t.Error(err)
		}
		cut()
	}
	stop()
	writing.Wait()
	harness.WaitForEqualRows(t, harness.ConvergeTimeout, m.POPs...)
	harness.Eventually(t, harness.WaitTimeout, func() error {
		f.catchUp(t)
		if got, want := f.weights(), tableWeights(t, m.POPs[1]); !maps.Equal(got, want) {
			return fmt.Errorf("it knows %v, the table holds %v", got, want)
		}
		return nil
	})
	if len(f.resets) != 1 || writes.Load() < int64(cuts/2) {
		t.Errorf("resets %q, want one; %d writes, of them %d deletes", f.resets, writes.Load(), deletes)
	}
	t.Logf("%d writes, of them %d deletes; %d changes came", writes.Load(), deletes, len(f.changeIDs))
}

// TestWatcherOfAnotherLife: when the POP drains, a stream ends with the reason.
// A stream that continues from the id of an event before a restart, or of
// another POP, begins with a reset, its reason, and all states.
func TestWatcherOfAnotherLife(t *testing.T) {
	needs.Declare(t, needs.Time)
	p := harness.StartPOP(t, harness.StartBackends(t, "sa", "us"))
	f := newFollower(p, "")
	harness.Eventually(t, harness.WaitTimeout, func() error { // a POP is ready before it has looked for its members
		f.catchUp(t)
		for _, key := range []string{"backend/sa-1", "backend/us-1", "member/" + p.Node} {
			if f.states[key] == nil {
				return fmt.Errorf("it is ready without %s: %v", key, harness.SortedKeys(f.states))
			}
		}
		return nil
	})
	p.SQL(t, harness.InsertSQL(harness.BackendRow("dead", "sa", harness.RefusingAddr(t))))
	harness.Eventually(t, harness.WaitTimeout, func() error {
		f.catchUp(t)
		var h api.HealthState
		if err := json.Unmarshal(f.states["health/dead"], &h); err != nil || !h.Down || len(h.Checks) != 1 || h.Checks[0].POP != p.Node || h.Checks[0].Why == "" {
			return fmt.Errorf("of a backend that is down it knows %s", f.states["health/dead"])
		}
		return nil
	})
	ended := f.followUntilEnd(t)
	p.Stop(t)
	if err := <-ended; err != nil || !strings.Contains(f.endReason, "drains") {
		t.Errorf("the stream ended with %v, %q", err, f.endReason)
	}
	p.SQL(t, "DELETE FROM backends WHERE id='us-1'")
	p.Start(t)
	f.catchUp(t)
	if len(f.resets) != 2 || !strings.Contains(f.resets[1], "another run") || f.states["backend/us-1"] != nil || f.states["backend/sa-1"] == nil {
		t.Errorf("after a restart: resets %q, knows %v", f.resets, harness.SortedKeys(f.states))
	}
	f.lastID = "us-0badcafe" + f.lastID[strings.Index(f.lastID, "/"):]
	f.catchUp(t)
	if len(f.resets) != 3 || !strings.Contains(f.resets[2], "another POP") {
		t.Errorf("with an id of another POP: resets %q", f.resets)
	}
	for _, bad := range []string{"from=x", "from=a/1/01", "kind=nothing", "form=now"} {
		if a := p.MustRequest(t, "GET", "/api/v1/watch?"+bad, ""); a.Code != 400 {
			t.Errorf("%s: %+v, want 400", bad, a)
		}
	}
	if a := p.MustRequest(t, "GET", "/api/v1/watch", "", "Sec-Fetch-Site: cross-site"); a.Code != 403 {
		t.Errorf("for a page of another site: %+v, want 403", a)
	}
}

// followUntilEnd follows the POP in the background, until the POP says that the
// stream ends. It returns when the stream is open. ended gets the result.
func (f *follower) followUntilEnd(t *testing.T) (ended <-chan error) {
	t.Helper()
	resp, err := f.open(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	end := make(chan error, 1)
	go func() {
		defer resp.Body.Close()
		end <- f.read(resp.Body, func() bool { return f.endReason != "" })
	}()
	harness.Eventually(t, harness.WaitTimeout, func() error {
		if n := f.p.Metric(t, "edgeproxy_watchers"); n != 1 {
			return fmt.Errorf("%v watchers", n)
		}
		return nil
	})
	return end
}

// TestWatcherOfUpgrade: when a new process takes over, a stream ends with the
// reason. The next stream begins with a reset and all states.
func TestWatcherOfUpgrade(t *testing.T) {
	needs.Declare(t, needs.Time)
	p := harness.StartPOP(t, harness.StartBackends(t, "sa"), harness.NoHealthChecks)
	f := newFollower(p, "")
	f.catchUp(t)
	ended := f.followUntilEnd(t)
	p.Upgrade(t)
	if err := <-ended; err != nil || !strings.Contains(f.endReason, "new process") {
		t.Errorf("the stream ended with %v, %q", err, f.endReason)
	}
	f.catchUp(t)
	if len(f.resets) != 2 || !strings.Contains(f.resets[1], "another run") || f.states["backend/sa-1"] == nil {
		t.Errorf("after an upgrade: resets %q, knows %v", f.resets, harness.SortedKeys(f.states))
	}
	if a, err := p.QueryByAPI("SELECT count(*) FROM backends"); err != nil || !strings.Contains(a.Body, "[[1]]") {
		t.Errorf("SQL after an upgrade: %+v, %v", a, err)
	}
}

// TestWatchAsBrowser: for "Accept: text/event-stream" the POP sends server-sent
// events, and continues after Last-Event-ID.
func TestWatchAsBrowser(t *testing.T) {
	needs.Declare(t, needs.Time)
	p := harness.StartPOP(t, harness.StartBackends(t, "sa"), harness.NoHealthChecks)
	f := newFollower(p, "backend")
	f.catchUp(t)
	last := f.lastID
	p.SQL(t, "UPDATE backends SET weight=7")
	p.SQL(t, "INSERT INTO backends SELECT 'sa-2',app,region,wg_ip,port,1,9,1,0,0 FROM backends")
	harness.Eventually(t, harness.WaitTimeout, func() error {
		f.catchUp(t)
		if len(f.states) != 2 {
			return fmt.Errorf("knows %v", harness.SortedKeys(f.states))
		}
		return nil
	})
	f.lastID = ""
	resp, err := f.open(t.Context(), "Accept: text/event-stream", "Last-Event-ID: "+last)
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()
	if got := resp.Header.Get("Content-Type"); got != "text/event-stream" {
		t.Errorf("Content-Type %q", got)
	}
	var text strings.Builder
	lines := bufio.NewReader(resp.Body)
	for !strings.HasSuffix(text.String(), "\n\n") || !strings.Contains(text.String(), "event: ready") {
		line, err := lines.ReadString('\n')
		if err != nil {
			t.Fatalf("%v after %q", err, text.String())
		}
		text.WriteString(line)
	}
	events := strings.Split(strings.TrimSpace(text.String()), "\n\n")
	if len(events) != 4 || events[0] != "retry: 1000" || strings.Contains(text.String(), "reset") {
		t.Fatalf("events %q", events)
	}
	for i, want := range []string{`"weight":7`, `"sa-2"`, `"ready"`} {
		fields := strings.Split(events[i+1], "\n")
		if len(fields) != 3 || !strings.HasPrefix(fields[0], "id: "+p.Node+"/") || !strings.HasPrefix(fields[1], "event: ") ||
			!strings.HasPrefix(fields[2], "data: {") || !strings.Contains(fields[2], want) {
			t.Errorf("event %q, want one of %s", events[i+1], want)
		}
	}
}

// TestWatchCommand: "edgeproxy watch" prints changes. After the POP was down it
// says so and connects again, and after SIGINT it exits with 0.
func TestWatchCommand(t *testing.T) {
	needs.Declare(t, needs.Time)
	p := harness.StartPOP(t, harness.StartBackends(t, "sa"), harness.NoHealthChecks)
	cmd := p.Command("watch", "--kind", "backend,service")
	out, errs := &harness.LogBuffer{}, &harness.LogBuffer{}
	cmd.Stdout, cmd.Stderr = out, errs
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	ended := make(chan error, 1)
	go func() { ended <- cmd.Wait() }()
	defer func() { _ = cmd.Process.Kill() }()
	says := func(l *harness.LogBuffer, words ...string) {
		t.Helper()
		harness.Eventually(t, harness.WaitTimeout, func() error { return l.CheckLine(words...) })
	}
	says(out, "+ backend sa-1", "state=up", "weight=1")
	says(out, "waiting for changes")
	p.SQL(t, "UPDATE backends SET weight=5, healthy=0")
	says(out, "~ backend sa-1", "weight 1 -> 5", "state up -> unhealthy")
	p.Stop(t)
	says(out, "end of the event stream", "drains")
	says(errs, "edgeproxy: ", "trying again")
	p.Start(t)
	says(out, "reset, the full state follows", "another run")
	p.SQL(t, "DELETE FROM backends")
	says(out, "- backend sa-1")
	if err := cmd.Process.Signal(syscall.SIGINT); err != nil {
		t.Fatal(err)
	}
	if err := <-ended; err != nil {
		t.Errorf("after Ctrl-C: %v, want 0", err)
	}
}
