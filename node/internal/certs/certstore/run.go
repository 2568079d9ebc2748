package certstore

import (
	"cmp"
	"context"
	"slices"
	"time"

	"github.com/edgeproxy/edgeproxy/internal/disk"
	"github.com/edgeproxy/edgeproxy/internal/loops"
)

const (
	pollInterval = time.Second

	maxPolledFiles = 30 // a directory with more is watched, because a scan calls stat for each file

	pollsAfterChange = 3  // that scan before the next watch begins, because more files often follow
	pollsPerMinute   = 60 // a watched directory is scanned once a minute, and a watch that has failed is tried as often
)

// Run reloads changed files within two seconds, until ctx ends. It returns nil.
func (s *Store) Run(ctx context.Context) error {
	tick := loops.NewTicker(pollInterval)
	defer tick.Stop()
	p := poller{store: s}
	defer p.endWatch()
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-tick.C:
			p.poll()
		}
	}
}

// poller scans the directory of a store at each poll, unless a watch says that nothing has changed.
type poller struct {
	store     *Store
	watch     *disk.Watch // nil while each poll scans
	countdown int         // polls until the next scan of a watched directory, or else until the next watch
	failures  int         // watches in a row that could not begin
}

func (p *poller) poll() {
	if p.watch != nil && !p.watch.IsQuiet() {
		p.endWatch()
		p.countdown = pollsAfterChange
	}
	p.countdown--
	isDue := p.countdown <= 0
	switch {
	case p.watch == nil && isDue && p.store.isLarge():
		p.beginWatch()
	case p.watch == nil:
		p.store.Reload()
	case isDue || p.store.needsScan():
		p.store.Reload()
		p.countdown = pollsPerMinute
	}
}

// beginWatch scans the directory, and watches all that the scan reads.
func (p *poller) beginWatch() {
	p.watch, p.countdown = disk.NewWatch(), pollsPerMinute
	readErr := p.store.reload(p.watch)
	err := cmp.Or(p.watch.Err(), readErr)
	if err == nil {
		if p.failures > 1 {
			p.store.log.Info().Msg("certificate directory is watched again")
		}
		p.failures = 0
		return
	}
	p.endWatch()
	p.failures++
	switch p.failures {
	case 1: // a file may have been replaced just then
		p.countdown = pollsAfterChange
	case 2:
		p.store.log.Info().Err(err).Msg("cannot watch the certificate directory, so all its files are checked each second")
	}
}

func (p *poller) endWatch() {
	if p.watch != nil {
		p.watch.Close()
		p.watch = nil
	}
}

func (s *Store) isLarge() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return len(s.finder.known) > maxPolledFiles
}

// needsScan reports whether a scan would find news although no file has changed: a certificate has become valid or has
// expired, it is missing and not yet removed, or SetOrdered has replaced it.
func (s *Store) needsScan() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	now := s.now()
	isOutdated := func(p *pair) bool {
		hasOtherValidity := p.active != nil && p.active.isValid(now) != p.valid
		return hasOtherValidity || p.missing
	}
	for _, p := range s.pairs {
		if isOutdated(p) {
			return true
		}
	}
	return s.hasNewOrdered || slices.ContainsFunc(s.ordered, isOutdated)
}
