package fileserver

import (
	"maps"
	"slices"
	"sync"
)

// Apps write .htaccess files while they run, so no survey finds all. This file remembers those that a request has
// passed although they have a line that is not obeyed.

// maxIgnored is the number of such files that are remembered for a site.
const maxIgnored = 1000

// ignoredFiles is safe for concurrent use.
type ignoredFiles struct {
	mu    sync.Mutex
	lines map[string]map[string]int // by Dir.Path and name: the first line that is not obeyed
	named map[string][]string       // by Dir.Path: those of the last RefreshIgnored, which are not evicted
}

// set remembers a file of a site, or forgets it if line is 0. A random other one makes room.
func (f *ignoredFiles) set(site, name string, line int) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.lines[site] == nil {
		f.lines[site] = map[string]int{}
	}
	delete(f.lines[site], name)
	if line == 0 {
		return
	}
	for other := range f.lines[site] {
		if len(f.lines[site]) < maxIgnored {
			break
		}
		if !slices.Contains(f.named[site], other) {
			delete(f.lines[site], other)
		}
	}
	f.lines[site][name] = line
}

func (d Dir) noteIgnored(rules pathRules) {
	for i, file := range rules.files {
		if line := file.IgnoredLine(); line > 0 && !d.isDryRun {
			d.Memory.ignored.set(d.Path, rules.names[i], line)
		}
	}
}

// Ignored returns those files, each with the number of its first line that is not obeyed. It reads no file.
func (d Dir) Ignored() map[string]int {
	if !d.Access.obeysHtaccess {
		return nil
	}
	f := &d.Memory.ignored
	f.mu.Lock()
	defer f.mu.Unlock()
	return maps.Clone(f.lines[d.Path])
}

// RefreshIgnored reads the few files again that advice names. It forgets those that were mended or removed, and reports
// whether there were any.
func (d Dir) RefreshIgnored(names []string) (hasForgotten bool) {
	f := &d.Memory.ignored
	f.mu.Lock()
	f.named[d.Path] = names
	f.mu.Unlock()
	if len(names) == 0 {
		return false
	}
	top, err := d.open()
	if err != nil {
		return false // Access.Check reports it
	}
	defer top.Close()
	for _, name := range names {
		line := 0
		if file, _ := d.readHtaccess(top, name); file != nil { // one that cannot be read closes its directory
			line = file.IgnoredLine()
		}
		f.set(d.Path, name, line)
		hasForgotten = hasForgotten || line == 0
	}
	return hasForgotten
}
