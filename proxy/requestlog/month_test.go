package requestlog_test

import (
	"bytes"
	"context"
	"fmt"
	"net/netip"
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/edgeproxy/edgeproxy/internal/testkit/needs"
	"github.com/edgeproxy/edgeproxy/proxy/requestlog"
)

// startMonth returns a process that only counts.
func startMonth(t *testing.T, path string) *process {
	p := &process{Log: requestlog.NewLog()}
	p.Month.SetFile(path)
	ctx, cancel := context.WithCancel(context.Background())
	done := make(chan struct{})
	go func() { defer close(done); p.Month.Run(ctx) }()
	p.stop = func() { cancel(); <-done }
	t.Cleanup(p.stop)
	return p
}

func expectSums(t *testing.T, parameters, want string, pops ...*requestlog.Log) {
	t.Helper()
	var got []string
	for _, s := range search(t, parameters, pops...).Sums {
		got = append(got, fmt.Sprint(s.Key, "=", s.Count))
	}
	if strings.Join(got, " ") != want {
		t.Errorf("%s: got %q, want %q", parameters, got, want)
	}
}

var visit = requestlog.Request{Status: 200, Country: "BR", BytesOut: 100, Cache: "hit", Path: "/private", Client: netip.MustParseAddr("65.66.67.68")}

func TestCountsAreExactThroughAnUpgradeAndCompactions(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		path := newPath(t)
		old, next := startMonth(t, path), startMonth(t, path)
		for range 30 {
			add(old.Log, visit)
			add(next.Log, requestlog.Request{App: "api", Site: "web", Status: 502})
			time.Sleep(time.Hour)
		}
		add(old.Log, visit)
		old.Month.Retire()
		synctest.Wait()
		expectSums(t, "app=web&by=day", "2000-01-01T00:00:00Z=48 2000-01-02T00:00:00Z=13", next.Log)
		expectSums(t, "app=api&by=day&utc_offset=-3", "1999-12-31T00:00:00-03:00=3 2000-01-01T00:00:00-03:00=24 2000-01-02T00:00:00-03:00=3", next.Log)
		expectSums(t, "app=web&by=hour&since=2000-01-01T03:10:00Z&until=2000-01-01T04:00:00Z", "2000-01-01T03:00:00Z=2", next.Log)
		if info, _ := os.Stat(path); info.Size() > 2800 {
			t.Errorf("%d bytes: the records of both processes are not summed up", info.Size())
		}
		expectSums(t, "app=web&by=country", "BR=62 unknown=60", old.Log, next.Log)
		if all := search(t, "app=web&by=day", next.Log).All; all.BytesOut != 3100 || all.CacheHits != 31 || all.Errors != 30 || all.Classes[4] != 30 {
			t.Errorf("%+v", all)
		}
		if content, _ := os.ReadFile(path); bytes.Contains(content, []byte("private")) || bytes.Contains(content, []byte("ABCD")) {
			t.Error("the file has a path or an address")
		}
	})
}

func TestCountsWaitForTheDiskAndSurviveDamage(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		path := filepath.Join(t.TempDir(), "late", "traffic")
		p := startMonth(t, path)
		for range 10 {
			add(p.Log, visit)
			time.Sleep(61 * time.Second)
		}
		if expectTotal(t, p.Log, "app=web&by=hour", 10); p.Month.Fault() == nil {
			t.Error("no fault")
		}
		os.Mkdir(filepath.Dir(path), 0o700)
		time.Sleep(time.Minute)
		expectTotal(t, p.Log, "app=web&by=hour", 10)
		content, _ := os.ReadFile(path)
		content[3]++
		os.WriteFile(path, content[:len(content)-1], 0o600)
		add(p.Log, visit)
		p.stop()
		expectTotal(t, startMonth(t, path).Log, "app=web&by=hour", 10) // one is lost, and one is new
		if c := search(t, "app=web&by=hour", p.Log).POPs[0]; !strings.Contains(c.Fault, "damaged") {
			t.Errorf("%+v", c)
		}
	})
}

func TestHungDiskHoldsUpNeitherRequestsNorSearches(t *testing.T) {
	needs.Slow(t)
	path := newPath(t)
	p := startMonth(t, path)
	f, err := os.Create(path)
	if err != nil || syscall.Flock(int(f.Fd()), syscall.LOCK_EX) != nil {
		t.Fatal("cannot lock the file: ", err)
	}
	defer f.Close()
	p.Month.Retire()
	for n, fault := int64(1), ""; fault == "" && !t.Failed(); n++ {
		add(p.Log, visit)
		found := search(t, "app=web&by=hour", p.Log)
		if fault = found.POPs[0].Fault; found.Total != n {
			t.Errorf("%d of %d requests", found.Total, n)
		}
	}
}

func TestClockThatJumpsAheadErasesNothing(t *testing.T) {
	path := newPath(t)
	synctest.Test(t, func(t *testing.T) {
		for range 2 {
			p := startMonth(t, path)
			time.Sleep(10 * time.Minute) // so that the next save compacts
			add(p.Log, visit)
			time.Sleep(10 * time.Minute)
			p.stop()
			time.Sleep(1000 * 24 * time.Hour)
		}
	})
	synctest.Test(t, func(t *testing.T) { expectTotal(t, startMonth(t, path).Log, "app=web&by=day", 1) })
}

func TestOneOutageIsOneWarning(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		start, a, b := time.Now(), startMonth(t, newPath(t)), startMonth(t, newPath(t))
		warning := func(severity, subject, state string, from, to time.Duration) requestlog.PastWarning {
			return requestlog.PastWarning{Severity: severity, Subject: subject, State: state, Began: start.Add(from * time.Minute), LastSeen: start.Add(to * time.Minute)}
		}
		time.Sleep(time.Hour)
		a.Month.AddWarning(warning("outage", "old", requestlog.Ended, 0, 1))
		a.Month.AddWarning(warning("outage", "web", requestlog.EndUnknown, 1, 5))
		b.Month.AddWarning(warning("outage", "web", requestlog.Ended, 6, 9))
		b.Month.AddWarning(warning("risk", "web", requestlog.Ended, 2, 10))
		a.Month.AddWarning(warning("outage", "web", requestlog.EndUnknown, 20, 22))
		a.Month.AddWarning(warning("risk", "db", requestlog.EndUnknown, 30, 60))
		time.Sleep(90 * time.Second)
		since, ongoing, got := start.Add(3*time.Minute), []requestlog.PastWarning{warning("risk", "db", requestlog.Ongoing, 61, 61)}, ""
		for _, w := range requestlog.MergeWarnings(since, []requestlog.PastWarnings{a.Month.Warnings("a", since, ongoing), b.Month.Warnings("b", since, nil)}).Warnings {
			got += fmt.Sprintln(w.Subject, w.LastSeen.Sub(w.Began), w.State, w.POPs)
		}
		if got != "web 8m0s ended [a b]\nweb 2m0s unknown [a]\ndb 31m0s ongoing [a]\n" {
			t.Error(got)
		}
	})
}

func TestPathsAreFoldedOnlyWhenAsked(t *testing.T) {
	l := start(t, newPath(t), threeDays).Log
	for _, path := range []string{"/v2/7", "/v2/0f8fad5b-d9cb-469f-a165-70867728950e", "/v2/a8Xk3mQz", "/v2/7.json", "/v2/settings", "/caf%C3%A9"} {
		add(l, requestlog.Request{Status: 200, Path: path})
	}
	expectSums(t, "by=path&fold=true", "/v2/:id=3 /caf%C3%A9=1 /v2/:id.json=1 /v2/settings=1", l)
	expectSums(t, "by=path&path=/v2/:id.", "/v2/7.json=1", l)
}

func TestPeriodsOfTheMonth(t *testing.T) {
	now := time.Date(2027, 1, 1, 8, 59, 30, 0, time.UTC)
	for parameters, isValid := range map[string]bool{
		"by=hour&since=7d": true, "by=minute&since=2h": true, "by=day&since=30d&utc_offset=9": true, "by=hour&around=5h": true,
		"by=hour&since=30d": false, "by=minute&around=5h": false, "by=day&status=500": false, "by=day&since=2030-01-01T00:00:00Z": false,
	} {
		values, _ := url.ParseQuery("app=web&" + parameters)
		q, err := requestlog.ParseQuery(values, now)
		if err == nil {
			_, err = requestlog.ParseQuery(q.ForPeers(), now.Add(time.Minute))
		}
		if (err == nil) != isValid {
			t.Errorf("%s: %v", parameters, err)
		}
	}
}
