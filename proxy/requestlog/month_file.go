package requestlog

import (
	"bufio"
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"io"
	"maps"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/edgeproxy/edgeproxy/internal/disk"
)

const (
	maxMonthFile = 16_000_000 // bytes
	spareBytes   = 500_000    // that a compaction leaves free

	keepMinutes  = 2 * time.Hour // older minutes are summed up to hours
	keepHours    = 31 * 24       // that have had requests. No clock decides, so a wrong one erases nothing
	keepWarnings = 2000
)

var (
	errFull    = errors.New("the file of past traffic is full")
	errDamaged = errors.New("a part of its file of past traffic is damaged; the rest is counted")
)

// monthFile is the path of the file of a Month. It is locked like a file.
type monthFile string

func (path monthFile) laterVersionError() error {
	return fmt.Errorf("%s is from a later version; upgrade this POP, or remove the file", path)
}

// add appends records, and makes room for them if needed. A new file is complete from since on.
func (path monthFile) add(records []byte, since time.Time) error {
	if err := path.append(records, since); err != errFull {
		return err
	}
	if err := path.compactTo(maxMonthFile - spareBytes - len(records)); err != nil {
		return err
	}
	return path.append(records, since)
}

func (path monthFile) append(records []byte, since time.Time) error {
	f, size, err := file(path).lock()
	if err != nil {
		return err
	}
	defer f.Close()
	switch {
	case size == 0:
		first := since.Unix()
		scanBytes(records, func(h heading, _ record) { first = min(first, cmp.Or(h.start, first)+60) }) // the clock may have been set back
		records = append(appendVersion(nil, first), records...)
	case isOfLaterVersion(f):
		return path.laterVersionError()
	case size+int64(len(records)) > maxMonthFile:
		return errFull
	}
	n, err := f.Write(records)
	if isPartial := err != nil && n > 0; isPartial && f.Truncate(size) != nil {
		return nil // another attempt would count that part twice
	}
	return err
}

func isOfLaterVersion(f *os.File) bool {
	start := make([]byte, maxRecord)
	n, _ := f.ReadAt(start, 0) // the file may be shorter
	_, first, _ := splitRecords(start[:n], true)
	return first != nil && record(first).isOfLaterVersion()
}

// sync makes the file survive a loss of power, if it can.
func (path monthFile) sync() {
	if f, err := disk.Open(string(path)); err == nil {
		_ = f.Sync()
		f.Close()
	}
}

// scan skips damaged records, and then returns errDamaged.
func (path monthFile) scan(visit visitor) error {
	isLater := false
	hasSkipped, err := file(path).scanRecords(maxMonthFile, func(rec record) {
		if isLater = isLater || rec.isOfLaterVersion(); !isLater {
			h, _ := rec.heading()
			visit(h, rec)
		}
	})
	if isLater {
		return path.laterVersionError()
	} else if err == nil && hasSkipped {
		return errDamaged
	}
	return err
}

func (path monthFile) scanIntact(visit visitor) error {
	if err := path.scan(visit); err != errDamaged {
		return err
	}
	return nil
}

func (path monthFile) compact() error { return path.compactTo(maxMonthFile - spareBytes) }

func (path monthFile) compactTo(size int) error {
	f, _, err := file(path).lock()
	if err != nil {
		return err
	}
	defer f.Close()
	file(path).removeLeftovers()
	return disk.ReplaceFile(string(path), func(to *os.File) error { return compact(to, path.scanIntact, size, time.Now()) })
}

// compactInMemory sums up all minutes, so that the little room holds many hours.
func compactInMemory(records []byte, size int) []byte {
	var to bytes.Buffer
	_ = compact(&to, func(visit visitor) error { scanBytes(records, visit); return nil }, size, time.Time{}) // memory cannot fail
	return to.Bytes()
}

// compact sums old minutes up to hours, joins the records of each warning, and drops the oldest hours beyond
// keepHours or size. It scans twice, so that it need not hold the file in memory.
func compact(to io.Writer, scan func(visitor) error, size int, now time.Time) error {
	c := compaction{now: now, hours: map[heading]*tally{}, sizes: map[int64]int{}}
	if err := scan(c.take); err != nil {
		return err
	}
	hours, warnings := c.hourRecords(), c.warningRecords(size/4)
	cutoff, out := c.cutoff(size-len(warnings)), bufio.NewWriter(to)
	keep := func(h heading, rec record) {
		if h.isTally() && !c.isOldMinute(h) && h.start >= cutoff {
			out.Write(rec) // Flush has the error
		}
	}
	out.Write(appendVersion(nil, max(c.since, cutoff)))
	out.Write(warnings)
	scanBytes(hours, keep)
	return cmp.Or(scan(keep), out.Flush())
}

// compaction holds the sums, sizes and warnings from the first scan of compact.
type compaction struct {
	now      time.Time
	since    int64
	hours    map[heading]*tally // the sums of old minutes
	sizes    map[int64]int      // bytes of the tallies of each hour
	warnings []PastWarning
}

// isOldMinute also holds for a minute far in the future, which a wrong clock has made.
func (c *compaction) isOldMinute(h heading) bool {
	endOfHour := time.Unix(h.hour(), 0).Add(time.Hour)
	return h.kind == minuteKind && c.now.Sub(endOfHour).Abs() > keepMinutes
}

func (c *compaction) take(h heading, rec record) {
	switch {
	case h.kind == versionKind:
		c.since = max(c.since, h.start)
	case h.kind == warningKind:
		c.warnings = append(c.warnings, rec.warning())
	case c.isOldMinute(h):
		hour := heading{hourKind, h.hour(), strings.Clone(h.app)}
		c.hours[hour] = cmp.Or(c.hours[hour], new(tally))
		c.hours[hour].merge(rec.tally())
	case h.isTally():
		c.sizes[h.hour()] += len(rec)
	}
}

func (c *compaction) hourRecords() (records []byte) {
	for h, t := range c.hours {
		before := len(records)
		t.trimCountries()
		records = appendTally(records, h, t)
		c.sizes[h.start] += len(records) - before
	}
	return records
}

func (c *compaction) warningRecords(size int) (records []byte) {
	for _, w := range mostImportant(joinWarnings(c.warnings), keepWarnings) {
		if len(records) < size {
			records = appendWarning(records, w)
		}
	}
	return records
}

// cutoff returns the Unix time before which tallies are dropped, or 0.
func (c *compaction) cutoff(size int) int64 {
	hours := slices.Sorted(maps.Keys(c.sizes))
	for i, hour := range slices.Backward(hours) {
		if size -= c.sizes[hour]; size < 0 || len(hours)-i > keepHours {
			return hour + 3600
		}
	}
	return 0
}
