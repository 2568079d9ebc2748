package memtune

import (
	"context"
	"runtime/debug"
	"testing"
	"testing/fstest"
	"testing/synctest"
	"time"
)

func TestLowestLimitCounts(t *testing.T) {
	const own, v2, v1 = "proc/self/cgroup", "sys/fs/cgroup/", "sys/fs/cgroup/memory/"
	for name, test := range map[string]struct {
		files       []string
		limit, used int64
	}{
		"machine":                   {[]string{own, "0::/a", v2 + "a/memory.max", "max"}, 1100 << 10, 450 << 10},
		"version 1 without a limit": {[]string{own, "4:memory:/", v1 + "memory.limit_in_bytes", "9223372036854771712"}, 1100 << 10, 450 << 10},
		"container of version 1": {[]string{own, "4:memory:/docker/x\n0::/", v1 + "memory.limit_in_bytes", "500",
			v1 + "memory.stat", "rss 7\ntotal_cache 400\ntotal_rss 7"}, 500, 7},
		"parent": {[]string{own, "0::/a/b", v2 + "a/b/memory.max", "900", v2 + "a/memory.max", "500",
			v2 + "a/memory.stat", "anon 7\nfile 400\nsock 20\nanon_thp 4"}, 500, 27},
		"MemoryHigh": {[]string{own, "0::/", v2 + "memory.max", "900", v2 + "memory.high", "800"}, 800, 0},
		"no Linux":   {[]string{"proc/meminfo", ""}, 0, 0},
	} {
		root := fstest.MapFS{"proc/meminfo": {Data: []byte("MemTotal: 1000 kB\nMemAvailable: 600 kB\nSwapTotal: 100 kB\nSwapFree: 50 kB\n")}}
		for i := 0; i < len(test.files); i += 2 {
			root[test.files[i]] = &fstest.MapFile{Data: []byte(test.files[i+1] + "\n")}
		}
		if s := findSystem(root); s.limit != test.limit || s.used() != test.used {
			t.Errorf("%s: %d of %d used, want %d of %d", name, s.used(), s.limit, test.used, test.limit)
		}
	}
}

func TestCacheGoesFirstThenConnectionsThenRequests(t *testing.T) {
	for name, test := range map[string]struct {
		limit, others, needed, open  int64
		cache, connections, requests bool
	}{
		"idle":                         {512, 10, 10, 0, true, true, true},
		"busy":                         {512, 10, 250, 2000, false, true, true},
		"full":                         {512, 10, 340, 3000, false, false, true},
		"connections have grown":       {512, 10, 400, 3000, false, false, false},
		"beside a draining process":    {512, 300, 120, 1000, false, false, true},
		"the app fills the machine":    {512, 490, 10, 100, true, true, true},
		"the rows alone are too large": {128, 10, 120, 5, false, true, true},
		"no limit":                     {0, 0, 9000, 90000, true, true, true},
	} {
		needed := test.needed << 20
		p := newPlan(test.limit<<20, test.others<<20, load{held: needed, needed: needed, connections: test.open})
		if p.Waiting == 0 != test.cache {
			t.Errorf("%s: a queue may have %d requests", name, p.Waiting)
		}
		if p.Cache > 0 != test.cache || p.Connections > test.open != test.connections || p.Requests > 0 != test.requests || p.softLimit <= needed {
			t.Errorf("%s: %+v", name, p)
		}
	}
}

func TestShortageIsMeasuredAgain(t *testing.T) {
	for name, test := range map[string]struct {
		needed, before, open int64
		age                  time.Duration
		stale                bool
	}{
		"idle":                         {10, 5, 5, time.Hour, false},
		"burst":                        {10, 5, 1500, 0, true},
		"full, and a few clients left": {400, 40, 30, 0, true},
		"no cache":                     {250, 5, 5, 0, false},
		"no cache for some time":       {250, 5, 5, time.Minute, true},
	} {
		l := load{test.needed << 20, test.needed << 20, test.before, time.Now().Add(-test.age)}
		if l.isStale(newPlan(512<<20, 0, l), test.open) != test.stale {
			t.Errorf("%s: stale is not %v", name, test.stale)
		}
	}
}

func TestBurstEndsThePlanEarly(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for open, want := range map[int64]time.Duration{100: time.Second, 1500: 0, 9000: time.Second} {
			p, begin := newPlan(512<<20, 0, load{}), time.Now()
			p.expiry = time.NewTimer(time.Second)
			p.Admits(open, 0)
			if <-p.expiry.C; time.Since(begin) != want {
				t.Errorf("%d connections: the plan lasts %v, want %v", open, time.Since(begin), want)
			}
		}
	})
}

// onePlan is a proxy that stops Limit at the first plan.
type onePlan context.CancelFunc

func (onePlan) Active() int64         { return 0 }
func (onePlan) CacheBytes() int64     { return 0 }
func (stop onePlan) LimitMemory(Plan) { stop() }

func TestOperatorsGOMEMLIMITIsKept(t *testing.T) {
	defer debug.SetMemoryLimit(debug.SetMemoryLimit(-1))
	for given, want := range map[string]int64{"": 448 << 20, "1GiB": 1 << 30} {
		t.Setenv("GOMEMLIMIT", given)
		debug.SetMemoryLimit(1 << 30)
		ctx, stop := context.WithCancel(t.Context())
		Limit(ctx, onePlan(stop), func() (int64, int64) { return 512 << 20, 0 })
		if got := debug.SetMemoryLimit(-1); got != want {
			t.Errorf("GOMEMLIMIT=%s: the soft limit is %d, want %d", given, got, want)
		}
	}
}

func TestOnlyABusyProcessWithPlentyOfMemoryKeepsMoreGarbage(t *testing.T) {
	for name, test := range map[string]struct {
		limit, others int64
		filledIn      time.Duration
		growth, want  uint64
	}{
		"2 GB":                {1950, 500, 100 * time.Millisecond, 0, ampleGarbage},
		"1 GB":                {1024, 0, 100 * time.Millisecond, 0, garbage},
		"the app needs most":  {4096, 3700, 100 * time.Millisecond, 0, garbage},
		"collections are few": {4096, 0, time.Second, 0, garbage},
		"connections come":    {4096, 0, 100 * time.Millisecond, 1 << 20, garbage},
	} {
		r, plan, got := room{}, newPlan(test.limit<<20, test.others<<20, load{}), uint64(0)
		for i := range uint64(10) {
			got = r.next(i*test.growth, r.collectedAt.Add(test.filledIn), plan.isAmple)
		}
		if got != test.want {
			t.Errorf("%s: %d MB", name, got>>20)
		}
	}
}
