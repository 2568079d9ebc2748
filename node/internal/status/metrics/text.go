package metrics

import (
	"io"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"
)

// A POP writes Prometheus' text format itself. The library checks and sorts all samples, which would take most of a
// scrape's time.

// metric describes a family of samples.
type metric struct {
	name, help string
	labels     []label // in the order in which they are written
}

type label struct {
	name  string
	index int // of its value among the arguments of a sample
}

// desc declares a metric. Its samples have their labels in the order of the alphabet.
func desc(name, help string, labels ...string) *metric {
	m := newMetric(name, help, labels)
	slices.SortFunc(m.labels, func(a, b label) int { return strings.Compare(a.name, b.name) })
	return m
}

func newMetric(name, help string, labels []string) *metric {
	m := &metric{name: "edgeproxy_" + name, help: help}
	for i, name := range labels {
		m.labels = append(m.labels, label{name, i})
	}
	return m
}

// appendHeader appends the lines that begin the family. kind is its type, such as gauge.
func (m *metric) appendHeader(b []byte, kind string) []byte {
	return append(b, "# HELP "+m.name+" "+m.help+"\n# TYPE "+m.name+" "+kind+"\n"...)
}

// sample is one line of a family.
type sample struct {
	suffix string // of the name, such as _sum
	bound  string // the label le of a bucket
	value  float64
}

// appendSample appends the line of a sample with these values of the labels.
func (m *metric) appendSample(b []byte, s sample, values []string) []byte {
	b = append(append(b, m.name...), s.suffix...)
	separator := byte('{')
	for _, l := range m.labels {
		b = appendLabel(append(b, separator), l.name, values[l.index])
		separator = ','
	}
	if s.bound != "" {
		b = appendLabel(append(b, separator), "le", s.bound)
		separator = ','
	}
	if separator == ',' {
		b = append(b, '}')
	}
	if s.value == 0 { // the usual value needs no formatting
		return append(b, " 0\n"...)
	}
	return append(strconv.AppendFloat(append(b, ' '), s.value, 'g', -1, 64), '\n')
}

var labelEscapes = strings.NewReplacer(`\`, `\\`, "\n", `\n`, `"`, `\"`)

// appendLabel appends a label. A file's name can be anything, and one value that is not UTF-8 would spoil the whole scrape.
func appendLabel(b []byte, name, value string) []byte {
	b = append(append(b, name...), `="`...)
	b = append(b, labelEscapes.Replace(strings.ToValidUTF8(value, "\uFFFD"))...)
	return append(b, '"')
}

// page collects samples in any order, and writes them family by family.
type page map[*metric]*[]byte

func (p page) gauge(m *metric, value float64, labels ...string) {
	p.add(m, "gauge", sample{value: value}, labels)
}

func (p page) counter(m *metric, value float64, labels ...string) {
	p.add(m, "counter", sample{value: value}, labels)
}

// histogram adds a histogram. counts has one value for each bound, and one more for everything above the last.
func (p page) histogram(m *metric, bounds []time.Duration, counts []uint64, sum time.Duration, labels ...string) {
	var total float64
	for i, count := range counts {
		bound := "+Inf"
		if i < len(bounds) {
			bound = strconv.FormatFloat(bounds[i].Seconds(), 'g', -1, 64)
		}
		total += float64(count)
		p.add(m, "histogram", sample{"_bucket", bound, total}, labels)
	}
	p.add(m, "histogram", sample{suffix: "_sum", value: sum.Seconds()}, labels)
	p.add(m, "histogram", sample{suffix: "_count", value: total}, labels)
}

func (p page) add(m *metric, kind string, s sample, labels []string) {
	text := p[m]
	if text == nil {
		text = new(m.appendHeader(nil, kind))
		p[m] = text
	}
	*text = m.appendSample(*text, s, labels)
}

// writeTo writes the families in the order of their names.
func (p page) writeTo(w io.Writer) error {
	for _, m := range slices.SortedFunc(maps.Keys(p), func(a, b *metric) int { return strings.Compare(a.name, b.name) }) {
		if _, err := w.Write(*p[m]); err != nil {
			return err
		}
	}
	return nil
}
