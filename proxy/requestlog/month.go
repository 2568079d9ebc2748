package requestlog

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/edgeproxy/edgeproxy/internal/loops"
)

const (
	maxUnsavedMonth = 2 << 20     // bytes that wait for a faulty disk
	diskPatience    = time.Second // after which a search does without the file
)

var errSlowDisk = errors.New("the disk does not respond")

// Month has the counts of each app's requests and the warnings of the last 30 days. It is safe for concurrent use.
//
// Memory has only what the file lacks, and each record adds to the others. So the two processes of an upgrade
// append to one file, and no request is lost or counted twice.
type Month struct {
	started time.Time
	disk    chan struct{} // has an element while records move to the file, or a search reads both
	retired chan struct{} // wakes Run

	mu          sync.Mutex
	file        monthFile
	minute      int64             // Unix time at which the minute of tallies began
	tallies     map[string]*tally // by app
	unsaved     []byte            // records; only appended to or replaced
	saving      []byte            // records on their way to the file
	savingSince time.Time
	fault       error
}

func newMonth(now time.Time) *Month {
	return &Month{started: now, tallies: map[string]*tally{}, disk: make(chan struct{}, 1), retired: make(chan struct{}, 1)}
}

// SetFile sets the path of the file. Call it before Run.
func (m *Month) SetFile(path string) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.file = monthFile(path)
}

// add counts a request in the minute of its end: for its app, and for the site whose route has led there.
func (m *Month) add(r *Request, end time.Time) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if minute := end.Unix() / 60 * 60; minute != m.minute {
		m.closeMinuteLocked()
		m.minute = minute
	}
	for _, app := range [...]string{r.App, r.Site} {
		if app != "" {
			m.tallyLocked(app).add(r)
		}
	}
}

func (m *Month) tallyLocked(app string) *tally {
	t := m.tallies[app]
	if t == nil {
		t = new(tally)
		m.tallies[strings.Clone(app)] = t
	}
	return t
}

func (m *Month) closeMinuteLocked() {
	m.setUnsavedLocked(m.appendTalliesLocked(m.unsaved))
	clear(m.tallies)
}

func (m *Month) appendTalliesLocked(b []byte) []byte {
	for app, t := range m.tallies {
		b = appendTally(b, heading{minuteKind, m.minute, app}, t)
	}
	return b
}

func (m *Month) setUnsavedLocked(records []byte) {
	if m.unsaved = records; len(records) > maxUnsavedMonth {
		m.unsaved = compactInMemory(records, maxUnsavedMonth/2)
	}
}

// AddWarning records a warning. A later call for the same one extends it.
func (m *Month) AddWarning(w PastWarning) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.setUnsavedLocked(appendWarning(m.unsaved, w))
}

// Fault returns why the file cannot be written, or nil.
func (m *Month) Fault() error {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.saving != nil && time.Since(m.savingSince) > time.Minute {
		return errSlowDisk
	}
	return m.fault
}

// Retire is called when a successor takes over. Run then saves each second, so that the successor's results have
// the requests of this process.
func (m *Month) Retire() { loops.Wake(m.retired) }

// Run saves each minute until ctx ends, and then once more.
func (m *Month) Run(ctx context.Context) {
	defer m.save()
	interval, nextCompaction := time.Minute, time.Now().Add(5*time.Minute)
	for {
		select {
		case <-ctx.Done():
			return
		case <-m.retired:
			interval = time.Second
		case <-time.After(time.Until(time.Now().Truncate(interval).Add(interval))): // so that a minute is one record
		}
		if file, hasGrown := m.save(); hasGrown && time.Now().After(nextCompaction) {
			_ = file.compact() // add reports the fault if the file becomes full
			nextCompaction = time.Now().Add(time.Hour)
		}
	}
}

// save moves all counts to the file. If that fails, they stay in memory.
func (m *Month) save() (file monthFile, hasGrown bool) {
	m.disk <- struct{}{}
	file, records := m.beginSave()
	var err error
	if len(records) > 0 {
		err = file.add(records, m.started)
	}
	m.endSave(err)
	<-m.disk
	if hasGrown = len(records) > 0 && err == nil; hasGrown {
		file.sync()
	}
	return file, hasGrown
}

func (m *Month) beginSave() (monthFile, []byte) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.closeMinuteLocked()
	m.saving, m.savingSince, m.unsaved = m.unsaved, time.Now(), nil
	return m.file, m.saving
}

func (m *Month) endSave(err error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.fault = err; err != nil {
		m.setUnsavedLocked(slices.Concat(m.saving, m.unsaved))
	}
	m.saving = nil
}

// scan visits each record of memory and file once, and returns the time that they cover.
func (m *Month) scan(self string, visit visitor) Coverage {
	since, endOfFirst := int64(0), time.Now().Unix()
	noteSince := func(h heading, rec record) {
		if h.kind == versionKind {
			since = max(since, h.start)
		} else if h.isTally() {
			endOfFirst = min(endOfFirst, h.hour()+3600)
		}
		visit(h, rec)
	}
	c := Coverage{POP: self}
	if err := m.scanAll(noteSince); err != nil {
		c.Fault = err.Error()
	}
	if since = cmp.Or(since, m.started.Unix()); since > time.Now().Unix() { // by a clock that was ahead
		since = endOfFirst
	}
	c.Since = time.Unix(since, 0).UTC()
	return c
}

func (m *Month) scanAll(visit visitor) (err error) {
	select {
	case m.disk <- struct{}{}:
		defer func() { <-m.disk }()
	case <-time.After(diskPatience):
		err = errSlowDisk
	}
	m.mu.Lock()
	file, inMemory := m.file, [][]byte{m.saving, m.unsaved, m.appendTalliesLocked(nil)}
	m.mu.Unlock()
	for _, records := range inMemory {
		scanBytes(records, visit)
	}
	if err != nil {
		return err
	}
	return file.scan(visit)
}
