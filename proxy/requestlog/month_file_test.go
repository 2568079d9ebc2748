package requestlog

import (
	"bytes"
	"fmt"
	"math"
	"math/rand/v2"
	"net/url"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/internal/testkit/needs"
)

// inventedTally has times from about 1 ms to 3 s, and 60 countries.
func inventedTally(requests int) *tally {
	t, random := new(tally), rand.New(rand.NewPCG(1, 1))
	for range requests {
		n := min(int(8*random.ExpFloat64()), 59)
		t.add(&Request{Status: 200, BytesOut: 30_000, Took: Millis(50 * math.Exp(1.2*random.NormFloat64())), Country: fmt.Sprintf("%c%c", 'A'+n/3, 'A'+n%3*7)})
	}
	return t
}

// inventedMonth returns a POP whose sites have each had 36,000 requests an hour, for 33 days.
func inventedMonth(t testing.TB, sites int, now time.Time) *Log {
	l, hour, minute := NewLog(), inventedTally(36_000), inventedTally(600)
	l.Month.SetFile(filepath.Join(t.TempDir(), "traffic"))
	hour.trimCountries()
	var records []byte
	for at := now.Add(-33 * day); at.Before(now); {
		kind, counts, step := int64(hourKind), hour, time.Hour
		if now.Sub(at) <= 4*time.Hour {
			kind, counts, step = minuteKind, minute, time.Minute
		}
		for site := range sites {
			records = appendTally(records, heading{kind, at.Unix(), fmt.Sprint("site-", site)}, counts)
		}
		if at = at.Add(step); len(records) > maxUnsavedMonth/2 || !at.Before(now) {
			if err := l.Month.file.add(records, now.Add(-33*day)); err != nil {
				t.Fatal(err)
			}
			records = nil
		}
	}
	return l
}

func searchMonth(t testing.TB, now time.Time, pops ...*Log) Result {
	q, _ := ParseQuery(url.Values{"app": {"site-7"}, "by": {"day"}}, now)
	var parts []Result
	for _, l := range pops {
		part, _ := l.Search(t.Context(), "eu", q)
		parts = append(parts, part)
	}
	return Merge(q, parts)
}

func TestMonthOfFiftySitesFitsAndMoreLoseTheirOldestHours(t *testing.T) {
	needs.Slow(t)
	now := time.Now().Truncate(time.Hour)
	for sites, isWhole := range map[int]bool{50: true, 70: false} {
		l := inventedMonth(t, sites, now)
		info, _ := os.Stat(string(l.Month.file))
		found := searchMonth(t, now, l)
		covered := now.Sub(found.From)
		t.Logf("%d sites: %d bytes for %s", sites, info.Size(), covered)
		if info.Size() > maxMonthFile || covered >= 30*day != isWhole || found.Total != int64(covered.Hours())*36_000 {
			t.Errorf("%d sites: %d requests", sites, found.Total)
		}
	}
}

func BenchmarkMonthOfFiftySitesAtThreePOPs(b *testing.B) {
	now := time.Now().Truncate(time.Hour)
	l := inventedMonth(b, 50, now)
	for b.Loop() {
		searchMonth(b, now, l, l, l)
	}
}

func TestFileOfALaterVersionIsLeftAlone(t *testing.T) {
	path := monthFile(filepath.Join(t.TempDir(), "traffic"))
	later := endRecord(appendNumbers(heading{kind: versionKind}.beginRecord(nil), monthVersion+1), 0)
	os.WriteFile(string(path), later, 0o600)
	addErr, compactErr := path.add(appendWarning(nil, PastWarning{}), time.Now()), path.compact()
	if content, _ := os.ReadFile(string(path)); addErr == nil || compactErr == nil || !bytes.Equal(content, later) {
		t.Errorf("%v, %v, %q", addErr, compactErr, content)
	}
}

func TestFileOfVersion1Opens(t *testing.T) {
	l, now := NewLog(), time.Date(2026, 12, 2, 0, 0, 0, 0, time.UTC)
	l.Month.SetFile("../../cluster-tests/testdata/released/traffic-1.bin")
	all, past := searchMonth(t, now, l).All, l.Month.Warnings("eu", now.Add(-day), nil).Warnings
	if all.Count != 1100 || all.BytesOut != 33e6 || all.Median < 40 || all.Median > 60 || len(past) != 1 || past[0].Text != "no backend can serve" {
		t.Errorf("%+v, %+v", all, past)
	}
}

func TestMemoryIsBoundedWithoutADisk(t *testing.T) {
	m := newMonth(time.Now())
	for i := range 20_000 {
		m.AddWarning(PastWarning{Subject: fmt.Sprintf("%0200d", i)})
	}
	if len(m.unsaved) > maxUnsavedMonth {
		t.Errorf("%d bytes", len(m.unsaved))
	}
}
