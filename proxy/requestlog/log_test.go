package requestlog_test

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"math"
	"net/netip"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/edgeproxy/edgeproxy/internal/testkit/needs"
	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/proxy/requestlog"
)

const threeDays = 72 * time.Hour

// process is a log with its writer.
type process struct {
	*requestlog.Log
	retired atomic.Bool
	stop    func()
}

func start(t *testing.T, path string, keep time.Duration) *process {
	p := &process{Log: requestlog.NewLog()}
	p.Configure(path, keep)
	ctx, cancel := context.WithCancel(context.Background())
	done := make(chan struct{})
	go func() { defer close(done); p.Run(ctx, p.retired.Load) }()
	p.stop = func() { cancel(); <-done }
	t.Cleanup(p.stop)
	return p
}

func newPath(t testing.TB) string { return filepath.Join(t.TempDir(), "routing.db.requests") }

var lastID atomic.Uint64

// add adds a request that ends now, and returns its ID.
func add(l *requestlog.Log, r requestlog.Request) string {
	r.ID = fmt.Sprintf("%032x", lastID.Add(1))
	r.Time = time.Now().Add(-time.Duration(r.Took) * time.Millisecond)
	r.Failed = r.Status >= 500
	if r.App == "" {
		r.App = "web"
	}
	l.Add(&r)
	return r.ID
}

// search returns the result of several POPs, whose parts travel as JSON.
func search(t testing.TB, parameters string, pops ...*requestlog.Log) requestlog.Result {
	t.Helper()
	values, _ := url.ParseQuery(parameters)
	q, err := requestlog.ParseQuery(values, time.Now())
	if err != nil {
		t.Fatal(err)
	}
	parts := make([]requestlog.Result, len(pops))
	for i, l := range pops {
		part, err := l.Search(t.Context(), fmt.Sprint("pop-", i), q)
		body, _ := json.Marshal(part)
		if err := errors.Join(err, json.Unmarshal(body, &parts[i])); err != nil {
			t.Fatal(err)
		}
	}
	return requestlog.Merge(q, parts)
}

func expectTotal(t *testing.T, l *requestlog.Log, parameters string, want int64) {
	t.Helper()
	if got := search(t, parameters, l).Total; got != want {
		t.Errorf("%s: %d requests, want %d", parameters, got, want)
	}
}

func TestFilters(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := start(t, newPath(t), threeDays).Log
		id := add(l, requestlog.Request{Status: 502, Host: "WWW.example.com:443", Path: "/api/caf\xc3\xa9", Client: netip.MustParseAddr("203.0.113.7"),
			App: "api", Site: "web", Backend: "b", GivenUp: []requestlog.Try{{Backend: "a"}}})
		time.Sleep(time.Hour) // the bubble began at midnight
		add(l, requestlog.Request{Status: 200, Host: "www.example.community", Path: "/", Client: netip.MustParseAddr("2001:db8::1"), Backend: "b@fd00::1", Took: 2000})
		for parameters, want := range map[string]int64{
			"": 2, "id=" + strings.ToUpper(id): 1, "failed=true": 1, "status=5xx": 1, "status=5XX": 1, "status=200": 1, "status=404": 0, "app=web": 2, "app=api": 1,
			"host=www.example.com": 1, "path=/api/café": 1, "path=/pi": 0, "client=203.0.113.0/24": 1, "client=2001:db8::1": 1, "backend=a": 1, "backend=b": 2,
			"backend=b@fd00::1": 1, "backend=b@fd00::": 0, "own_app=web": 1, "own_app=web&failed=true": 0, "own_app=api": 1,
			"slower=2s": 1, "slower=3s": 0, "since=10m": 1, "until=10m": 1, "around=2000-01-01T01:02:00%2B01:00": 1, "around=30m": 0, "since=2s&until=1s": 1,
		} {
			expectTotal(t, l, parameters, want)
		}
	})
}

func TestInvalidQueries(t *testing.T) {
	for parameters, field := range map[string]string{
		"id=123": "id", "status=5": "status", "client=DE": "client", "since=14:03": "since", "since=-1h": "since", "by=host": "by", "by=minute": "by",
		"limit=1001": "limit", "path=api": "path", "colour=red": "colour", "app=a&app=b": "app", "since=1m&until=1h": "until", "around=1h&since=2h": "around",
		"host=" + strings.Repeat("x", 257): "host",
	} {
		values, _ := url.ParseQuery(parameters)
		_, err := requestlog.ParseQuery(values, time.Now())
		if fe, ok := errors.AsType[*mesh.FieldError](err); !ok || fe.Field != field {
			t.Errorf("%s: %v, want an error about %s", parameters, err, field)
		}
	}
}

func TestTextsAreCutAndHarmless(t *testing.T) {
	l := start(t, newPath(t), threeDays).Log
	long := "\x1b[2J\u009b\u202e\xff\x7f" + strings.Repeat("x", 40000)
	add(l, requestlog.Request{Status: 502, Method: long, Host: long, Path: long, Cause: long, Backend: long, Site: long, Route: long, Via: long, Home: long, Cache: long, User: long[20:],
		GivenUp: slices.Repeat([]requestlog.Try{{Backend: long, Cause: long}}, 20)})
	r := search(t, "", l).Requests[0]
	if r.User != strings.Repeat("x", 256) {
		t.Errorf("user %q", r.User)
	}
	for _, text := range []string{r.Method, r.Host, r.Path, r.Cause, r.GivenUp[4].Cause} {
		if !strings.HasPrefix(text, "%1B[2J%C2%9B%E2%80%AE%FF%7Fx") || len(text) > 300 {
			t.Errorf("text %q", text)
		}
	}
}

func TestHomeSurvivesARestart(t *testing.T) {
	path := newPath(t)
	old := start(t, path, threeDays)
	guest := add(old.Log, requestlog.Request{Status: 502, User: "jane", Home: "us-1", AtHome: 12.5})
	other := add(old.Log, requestlog.Request{Status: 502})
	old.stop()
	for _, l := range []*requestlog.Log{old.Log, start(t, path, threeDays).Log} {
		if r := search(t, "id="+guest, l).Requests[0]; r.User != "jane" || r.Home != "us-1" || r.AtHome != 12.5 {
			t.Errorf("the guest is %+v", r)
		}
		if r := search(t, "id="+other, l).Requests[0]; r.Home != "" || r.AtHome != 0 {
			t.Errorf("the other request is %+v", r)
		}
	}
}

func TestPercentilesAreThoseOfAllRequests(t *testing.T) {
	busy, quiet := start(t, newPath(t), threeDays).Log, start(t, newPath(t), threeDays).Log
	for i := range 900 {
		add(busy, requestlog.Request{Status: 200, Path: "/", Took: requestlog.Millis(1 + i)})
	}
	for i := range 100 {
		add(quiet, requestlog.Request{Status: 500, Path: "/", Took: requestlog.Millis(2001 + 20*i)})
	}
	for _, parameters := range []string{"by=path", "by=minute&app=web"} {
		found := search(t, parameters, busy, quiet)
		if s := found.All; s.Count != 1000 || s.Errors != 100 || math.Abs(float64(s.Median)/500-1) > 0.05 || math.Abs(float64(s.P95)/2981-1) > 0.05 {
			t.Errorf("%s: %+v, want the median 500 and the p95 2981", parameters, s)
		}
	}
	if found := search(t, "by=path", busy, quiet); found.Sums[0].P95 != found.All.P95 {
		t.Errorf("the only path has %+v, all have %+v", found.Sums[0], found.All)
	}
}

func TestSumsSayWhatTheRingCovers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := start(t, newPath(t), threeDays).Log
		failure := add(l, requestlog.Request{Status: 502})
		for range 100 {
			time.Sleep(time.Second)
			for range 500 {
				add(l, requestlog.Request{Status: 200, Path: strings.Repeat("/", 250)})
			}
		}
		found := search(t, "by=status", l)
		if seconds := int64(found.To.Sub(found.From).Seconds()); found.All.Errors != 0 || seconds > 90 || found.Total < 500*seconds || found.Total > 500*(seconds+1) {
			t.Errorf("%+v in %d s, want 500 a second and no error", found.All, seconds)
		}
		expectTotal(t, l, "id="+failure, 1)
		expectTotal(t, l, "by=path&failed=true", 1)
		expectTotal(t, l, "by=minute&app=web", 50001)
		time.Sleep(time.Hour)
		expectTotal(t, l, "by=minute&app=web", 0)
	})
}

func TestFloodDisplacesOnlyItself(t *testing.T) {
	needs.Slow(t)
	long := strings.Repeat("x", 100)
	for name, vary := range map[string]func(r *requestlog.Request, i int){
		"many paths":          func(r *requestlog.Request, i int) { r.Path = fmt.Sprint("/", long, i) },
		"the customer's path": func(r *requestlog.Request, _ int) { r.Path, r.Host = "/checkout", long },
		"many clients": func(r *requestlog.Request, i int) {
			r.Host, r.Client = long, netip.AddrFrom4([4]byte{10, byte(i >> 16), byte(i >> 8), byte(i)})
		},
	} {
		t.Run(name, func(t *testing.T) { checkFlood(t, vary) })
	}
}

// checkFlood sends 90,000 equal failures, which vary changes, and checks that a few others are kept.
func checkFlood(t *testing.T, vary func(r *requestlog.Request, i int)) {
	synctest.Test(t, func(t *testing.T) {
		path := newPath(t)
		p := start(t, path, threeDays)
		flood := requestlog.Request{Status: 502, Cause: "the app sent no valid response", Client: netip.MustParseAddr("192.0.2.1"), Path: "/"}
		ids := []string{add(p.Log, flood)} // the same failure, but an hour earlier
		time.Sleep(time.Hour)
		for second := range 30 {
			for i := range 3000 {
				vary(&flood, 3000*second+i)
				add(p.Log, flood)
			}
			if second == 0 { // while the queue is full
				ids = append(ids, add(p.Log, requestlog.Request{Status: 504, Client: flood.Client}), add(p.Log, requestlog.Request{Status: 200, Took: 6000}),
					add(p.Log, requestlog.Request{Status: 502, Cause: flood.Cause, Client: netip.MustParseAddr("203.0.113.7"), Path: "/checkout"}))
			}
			time.Sleep(time.Second)
		}
		p.stop()
		next := start(t, path, threeDays)
		for _, id := range ids {
			expectTotal(t, next.Log, "id="+id, 1)
		}
		if info, err := os.Stat(path); err != nil || info.Size() > 3<<20 || info.Size() < 1<<20 || info.Mode() != 0o600 {
			t.Errorf("the file is %+v, %v", info, err)
		}
	})
}

func TestOldAndNewProcessShareTheFile(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		path := newPath(t)
		old := start(t, path, time.Minute)
		time.Sleep(time.Second)
		old.retired.Store(true)
		next := start(t, path, threeDays)
		add(old.Log, requestlog.Request{Status: 502})
		add(next.Log, requestlog.Request{Status: 502})
		time.Sleep(time.Hour)
		add(old.Log, requestlog.Request{Status: 502})
		old.stop()
		expectTotal(t, next.Log, "", 3)
	})
}

func TestDamageCostsOnlyItsRecord(t *testing.T) {
	path := newPath(t)
	for range 2 {
		p := start(t, path, threeDays)
		add(p.Log, requestlog.Request{Status: 502})
		add(p.Log, requestlog.Request{Status: 502})
		p.stop()
		info, err := os.Stat(path)
		if err != nil || os.Truncate(path, info.Size()-5) != nil { // as by a crash
			t.Fatal(err)
		}
	}
	expectTotal(t, start(t, path, threeDays).Log, "", 2)
}

func TestExpiryAndTheSettingRemoveRequests(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		path := newPath(t)
		p := start(t, path, threeDays)
		expect := func(want ...string) {
			t.Helper()
			time.Sleep(time.Second)
			content, _ := os.ReadFile(path)
			stored := slices.DeleteFunc([]string{"/first", "/second", "/third"}, func(s string) bool { return !strings.Contains(string(content), s) })
			if expectTotal(t, p.Log, "", int64(len(want))); !slices.Equal(stored, want) {
				t.Errorf("the file has %q, want %q", stored, want)
			}
		}
		for _, page := range []string{"/first", "/second", "/third"} {
			add(p.Log, requestlog.Request{Status: 502, Path: page})
			time.Sleep(23 * time.Hour)
		}
		expect("/first", "/second", "/third")
		time.Sleep(4 * time.Hour)
		expect("/second", "/third")
		p.Configure(path, 30*time.Hour)
		expect("/third")
		p.Configure(path, 0)
		add(p.Log, requestlog.Request{Status: 502, Path: "/first"})
		expect()
		p.Configure(path, threeDays)
		expect()
	})
}

func TestFaultyDiskLosesNothing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		dir := filepath.Join(t.TempDir(), "missing")
		p := start(t, dir+"/requests", threeDays)
		add(p.Log, requestlog.Request{Status: 502})
		if time.Sleep(time.Second); p.Fault() == nil {
			t.Error("no fault")
		}
		if err := os.Mkdir(dir, 0o700); err != nil {
			t.Fatal(err)
		}
		if time.Sleep(time.Minute); p.Fault() != nil {
			t.Error(p.Fault())
		}
		expectTotal(t, start(t, dir+"/requests", threeDays).Log, "", 1)
	})
}

func usualRequest() *requestlog.Request {
	return &requestlog.Request{ID: "6191ca86417e720a758c859b206344b0", Time: time.Now(), Client: netip.MustParseAddr("203.0.113.7"), Country: "DE", Method: "GET",
		Host: "www.example.com", Path: "/products/1234/reviews", App: "web", Backend: "web-eu-1", Reason: "score", Status: 200, BytesOut: 14000, Took: 12.5, ForApp: 12.4, ForClient: 0.1}
}

func newLog(t testing.TB) *requestlog.Log {
	l := requestlog.NewLog()
	l.Configure(newPath(t), threeDays)
	return l
}

func TestAddDoesNotAllocate(t *testing.T) {
	l, usual := newLog(t), usualRequest()
	if n := testing.AllocsPerRun(1000, func() { r := *usual; l.Add(&r) }); n > 0 {
		t.Errorf("%v allocations", n)
	}
}

func BenchmarkAdd(b *testing.B) {
	l, r := newLog(b), usualRequest()
	b.ReportAllocs()
	for i := 0; b.Loop(); i++ {
		r.Took = requestlog.Millis(1 + i%500)
		l.Add(r)
	}
}

// BenchmarkSearch searches a full ring.
func BenchmarkSearch(b *testing.B) {
	l, r := newLog(b), usualRequest()
	for range 100_000 {
		l.Add(r)
	}
	for _, parameters := range []string{"id=00000000", "by=path", "limit=1000"} {
		b.Run(parameters, func(b *testing.B) {
			b.ReportAllocs()
			for b.Loop() {
				b.ReportMetric(float64(search(b, parameters, l).Total), "matches")
			}
		})
	}
}
