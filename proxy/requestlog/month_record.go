package requestlog

import (
	"cmp"
	"encoding/binary"
	"slices"
	"time"
)

// The records of a Month have the frame of all records. Their fields are a heading, and then what its kind has.
// A later version may append fields. For any other change it must raise monthVersion.
const (
	versionKind = iota + 1 // the first one of a file: monthVersion. Its start is the time from which the file is complete
	minuteKind             // a tally
	hourKind               // a tally
	warningKind            // a PastWarning

	monthVersion = 1
)

const (
	maxCountries   = 20  // in the tally of an hour
	maxWarningText = 400 // bytes

	unknownCountry, otherCountries = 0, 1 // beside the numbers of countryNumber
)

type heading struct {
	kind  int64
	start int64 // Unix time
	app   string
}

func (h heading) isTally() bool { return h.kind == minuteKind || h.kind == hourKind }
func (h heading) hour() int64   { return h.start / 3600 * 3600 }

// visitor is called for each record of a Month. Its arguments are valid until it returns.
type visitor func(heading, record)

func (rec record) heading() (heading, fieldReader) {
	f := fieldReader(rec[headerSize:])
	h := heading{f.number(), f.number(), f.text()}
	return h, f
}

func scanBytes(b []byte, visit visitor) {
	for {
		n, rec, _ := splitRecords(b, true)
		if rec == nil {
			return
		}
		h, _ := record(rec).heading()
		visit(h, rec)
		b = b[n:]
	}
}

// beginRecord appends the start of a record, which endRecord completes.
func (h heading) beginRecord(b []byte) []byte {
	return appendText(appendNumbers(beginRecord(b), h.kind, h.start), h.app, maxName)
}

func appendNumbers(b []byte, numbers ...int64) []byte {
	for _, n := range numbers {
		b = binary.AppendUvarint(b, uint64(n))
	}
	return b
}

func appendVersion(b []byte, completeSince int64) []byte {
	return endRecord(appendNumbers(heading{kind: versionKind, start: completeSince}.beginRecord(b), monthVersion), len(b))
}

func (rec record) isOfLaterVersion() bool {
	h, f := rec.heading()
	return h.kind == versionKind && f.number() > monthVersion
}

// tally counts the requests of one app in a minute or an hour.
type tally struct {
	sum       Sum
	countries histogram // by countryNumber
}

func (t *tally) add(r *Request) {
	t.sum.add(r)
	t.countries.add(countryNumber(r.Country), 1)
}

func (t *tally) merge(other *tally) {
	t.sum.merge(&other.sum)
	t.countries.merge(other.countries)
}

// trimCountries sums up all but the most frequent countries.
func (t *tally) trimCountries() {
	all := t.countries
	slices.SortStableFunc(all, func(a, b [2]int64) int { return cmp.Compare(b[1], a[1]) })
	t.countries = nil
	for rank, country := range all {
		if rank >= maxCountries {
			country[0] = otherCountries
		}
		t.countries.add(country[0], country[1])
	}
}

func countryNumber(code string) int64 {
	if len(code) != 2 {
		return unknownCountry
	}
	return int64(code[0])<<8 | int64(code[1])
}

func countryKey(number int64) string {
	switch number {
	case unknownCountry:
		return "unknown"
	case otherCountries:
		return "other"
	}
	return string([]byte{byte(number >> 8), byte(number)})
}

// numbers returns the counts in the order of a record.
func (s *Sum) numbers() [10]*int64 {
	c := &s.Classes
	return [...]*int64{&s.Count, &s.Errors, &c[0], &c[1], &c[2], &c[3], &c[4], &s.BytesIn, &s.BytesOut, &s.CacheHits}
}

func appendTally(b []byte, h heading, t *tally) []byte {
	start := len(b)
	b = h.beginRecord(b)
	for _, n := range t.sum.numbers() {
		b = appendNumbers(b, *n)
	}
	return endRecord(appendHistogram(appendHistogram(b, t.sum.Times), t.countries), start)
}

func (rec record) tally() *tally {
	_, f := rec.heading()
	t := new(tally)
	for _, n := range t.sum.numbers() {
		*n = f.number()
	}
	t.sum.Times, t.countries = f.histogram(), f.histogram()
	return t
}

// appendHistogram writes twice the count of each bucket. Most buckets follow the one before. The others add 1, and
// then the distance to it.
func appendHistogram(b []byte, h histogram) []byte {
	b = appendNumbers(b, int64(len(h)))
	var previous int64
	for _, bucket := range h {
		if distance := bucket[0] - previous; distance == 1 {
			b = appendNumbers(b, 2*bucket[1])
		} else {
			b = appendNumbers(b, 2*bucket[1]+1, distance)
		}
		previous = bucket[0]
	}
	return b
}

func (f *fieldReader) histogram() (h histogram) {
	var bucket int64
	for left := f.number(); left > 0 && len(*f) > 0; left-- {
		n, distance := f.number(), int64(1)
		if n%2 == 1 {
			distance = f.number()
		}
		bucket += distance
		h = append(h, [2]int64{bucket, n / 2})
	}
	return h
}

// texts returns the texts in the order of a record.
func (w *PastWarning) texts() [6]*string {
	return [...]*string{&w.State, &w.Severity, &w.Subject, &w.Help, &w.Senders, &w.Text}
}

func appendWarning(b []byte, w PastWarning) []byte {
	start := len(b)
	b = appendNumbers(heading{warningKind, w.Began.Unix(), w.App}.beginRecord(b), w.LastSeen.Unix())
	for _, text := range w.texts() {
		b = appendText(b, *text, maxWarningText)
	}
	var pauses int64
	if w.HasPauses {
		pauses = 1
	}
	b = appendNumbers(b, pauses)
	return endRecord(b, start)
}

func (rec record) warning() PastWarning {
	h, f := slices.Clone(rec).heading()
	w := PastWarning{App: h.app, Began: time.Unix(h.start, 0).UTC(), LastSeen: time.Unix(f.number(), 0).UTC()}
	for _, text := range w.texts() {
		*text = f.text()
	}
	w.HasPauses = f.number() == 1
	return w
}
