package memtune

import (
	"testing"
	"testing/fstest"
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
		p := newPlan(test.limit<<20, test.others<<20, load{needed, needed, test.open})
		if p.Cache > 0 != test.cache || p.Connections > test.open != test.connections || p.Requests > 0 != test.requests || p.softLimit <= needed {
			t.Errorf("%s: %+v", name, p)
		}
	}
}
