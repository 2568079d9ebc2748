package memtune

import (
	"io/fs"
	"path"
	"slices"
	"strconv"
	"strings"
)

// system is the machine or the cgroup that has the lowest memory limit for this process.
type system struct {
	root   fs.FS
	cgroup string // its directory; "" for the machine
	limit  int64  // bytes; 0 if it is unknown, as on other systems than Linux
}

// findSystem reads the limits of the machine, with its swap space, and of the process's cgroup and its parents.
func findSystem(root fs.FS) system {
	s := system{root: root}
	s.limit = s.sum("proc/meminfo", "MemTotal:", "SwapTotal:") << 10
	for line := range strings.Lines(s.read("proc/self/cgroup")) {
		if _, group, ok := strings.Cut(line, ":memory:"); ok {
			s.lowerTo("sys/fs/cgroup/memory", group, "memory.limit_in_bytes")
		} else if group, ok := strings.CutPrefix(line, "0::"); ok {
			s.lowerTo("sys/fs/cgroup", group, "memory.max")
			s.lowerTo("sys/fs/cgroup", group, "memory.high")
		}
	}
	return s
}

func (s *system) lowerTo(mount, group, file string) {
	for dir := path.Join(mount, strings.TrimSpace(group)); strings.HasPrefix(dir, mount); dir = path.Dir(dir) {
		if limit, err := strconv.ParseInt(s.read(dir+"/"+file), 10, 64); err == nil && limit < s.limit {
			s.cgroup, s.limit = dir, limit
		}
	}
}

// used returns the bytes of all processes that the kernel cannot reclaim. So cached files do not count.
func (s system) used() int64 {
	if s.cgroup != "" { // version 1 has only the first two keys, and version 2 all but the first
		return s.sum(s.cgroup+"/memory.stat", "total_rss", "shmem", "anon", "sock", "slab_unreclaimable", "pagetables")
	}
	if free := s.sum("proc/meminfo", "MemAvailable:", "SwapFree:"); free > 0 {
		return s.limit - free<<10
	}
	return 0 // unknown, for example because no file descriptor is left
}

// sum adds the numbers that follow the keys in a file.
func (s system) sum(file string, keys ...string) (sum int64) {
	words := strings.Fields(s.read(file))
	for i := 1; i < len(words); i++ {
		if slices.Contains(keys, words[i-1]) {
			n, _ := strconv.ParseInt(words[i], 10, 64) // the kernel has written it
			sum += n
		}
	}
	return sum
}

func (s system) read(file string) string {
	text, _ := fs.ReadFile(s.root, file) // a missing file sets no limit
	return strings.TrimSpace(string(text))
}
