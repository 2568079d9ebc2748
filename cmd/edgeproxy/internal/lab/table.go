package lab

import (
	"cmp"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"text/tabwriter"

	"github.com/edgeproxy/edgeproxy/geo"
)

// reportWidth is the number of columns that the texts of a report fit into.
const reportWidth = 80

// Table returns the report as a text for a terminal: POPs, backends with their load and the regions
// of their clients, and at the end those regions. While the lab runs, it also names a POP's web page and
// routing.db.
func (r *Report) Table() string {
	var b strings.Builder
	fmt.Fprintf(&b, "edgeproxy lab  %.0f s  %d served, %d failed\n", r.Seconds, r.Connections, r.Failed)
	if r.pageURL != "" {
		writeFilled(&b, 0, "open", r.pageURL, "or", shortPath(r.dbPath))
	}
	fmt.Fprintf(&b, "p50/p99: added latency %.2f/%.2f ms, a write to another POP %.1f/%.1f ms\n",
		r.Added.P50, r.Added.P99, r.Propagation.P50, r.Propagation.P99)
	r.popTable(&b)
	r.backendTable(&b)
	r.regionTable(&b)
	return b.String()
}

// shortPath abbreviates a temporary path that is longer than a line, as on macOS, so that it can be copied.
func shortPath(path string) string {
	if rest, ok := strings.CutPrefix(path, filepath.Clean(os.Getenv("TMPDIR"))); ok && len(path) > reportWidth {
		return "$TMPDIR" + rest
	}
	return path
}

// writeFilled writes parts with spaces between them. A part that does not fit begins an indented line.
func writeFilled(b *strings.Builder, indent int, parts ...string) {
	line := parts[0]
	for _, part := range parts[1:] {
		if len(line)+1+len(part) <= reportWidth {
			line += " " + part
			continue
		}
		fmt.Fprintln(b, line)
		line = strings.Repeat(" ", indent) + part
	}
	fmt.Fprintln(b, line)
}

func (r *Report) popTable(b *strings.Builder) {
	var parts []string
	for _, p := range r.POPs {
		state := ""
		if p.Cut {
			state = " CUT OFF"
		}
		parts = append(parts, fmt.Sprintf("%s %d%s ", p.Name, p.Connections, state))
	}
	writeFilled(b, 0, append(parts, "(connections)")...)
	fmt.Fprintln(b)
}

// clientRegions returns the regions that have clients, in the order of the tables.
func (r *Report) clientRegions() (all []string) {
	for _, c := range r.Clients {
		all = append(all, c.Region)
	}
	slices.SortFunc(all, func(a, b string) int { return cmp.Or(regionOrder(a)-regionOrder(b), strings.Compare(a, b)) })
	return slices.Compact(all)
}

// backendTable writes a row for each backend, with the number of connections from each region.
func (r *Report) backendTable(b *strings.Builder) {
	served, columns := map[flow]int{}, r.clientRegions()
	maps.Copy(served, r.visits)
	for _, c := range r.Clients {
		for id, n := range c.Backends {
			served[flow{c.Region, id}] += n
		}
	}
	tw := tabwriter.NewWriter(b, 0, 0, 2, ' ', tabwriter.AlignRight)
	fmt.Fprint(tw, "BACKEND\tSTATE\tWEIGHT\tLOAD\t")
	label := "FROM " // only once, so that the table fits into 80 columns
	for _, region := range columns {
		fmt.Fprintf(tw, "%s%s\t", label, strings.ToUpper(region))
		label = ""
	}
	fmt.Fprintln(tw)
	for _, n := range slices.Concat(r.Backends, r.webBackends) {
		fmt.Fprintf(tw, "%s\t%s\t%d\t%d\t", n.ID, n.State, n.Weight, n.Load)
		for _, region := range columns {
			fmt.Fprintf(tw, "%d\t", served[flow{region, n.ID}])
		}
		fmt.Fprintln(tw)
	}
	if n := r.tickets; n != nil { // its crowd is from none of the regions
		fmt.Fprintf(tw, "%s\t%s\t%d\t%d\t  peak %d, hard limit %d\n", n.ID, n.State, n.Weight, n.Load, n.Peak, n.HardLimit)
	}
	tw.Flush()
	fmt.Fprintln(b)
}

// regionTable writes a row for each region of clients, with the share that this region has served itself.
func (r *Report) regionTable(b *strings.Builder) {
	fmt.Fprintln(b, "CLIENTS  COUNTRIES  CONNECTIONS  SERVED IN THEIR REGION")
	for _, region := range r.clientRegions() {
		isLocal := func(n Backend) bool { return geo.Region(n.Region).Parent() == geo.Region(region) }
		var countries, all, local int
		for _, c := range r.Clients {
			if c.Region != region {
				continue
			}
			countries, all = countries+1, all+c.Connections
			for _, n := range r.Backends {
				if isLocal(n) {
					local += c.Backends[n.ID]
				}
			}
		}
		share := "no backend there"
		if slices.ContainsFunc(r.Backends, isLocal) {
			share = fmt.Sprintf("%d %%", 100*local/max(1, all))
		}
		fmt.Fprintf(b, "%-7s  %9d  %11d  %22s\n", region, countries, all, share)
	}
}

// Verdicts returns the totals and the results of all invariants as text. The last line counts the invariants that passed.
func (r *Report) Verdicts() string {
	var b strings.Builder
	fmt.Fprintf(&b, "\n%d connections in %.1f s, %d failed\n", r.Connections, r.Seconds, r.Failed)
	fmt.Fprintf(&b, "first connection after %.0f ms; seed %d\n", r.Up, r.Seed)
	fmt.Fprintf(&b, "latency added by the proxy: p50 %.2f ms, p99 %.2f ms (%d pairs)\npropagation of a write: p50 %.1f ms, p99 %.1f ms (%d)\n",
		r.Added.P50, r.Added.P99, r.Added.Samples, r.Propagation.P50, r.Propagation.P99, r.Propagation.Samples)
	passed := 0
	for _, i := range r.Invariants {
		writeVerdict(&b, i)
		if i.OK {
			passed++
		}
	}
	for _, p := range r.NotPlayed {
		fmt.Fprintf(&b, "skipped: %s\n", p)
	}
	if r.Interrupted {
		fmt.Fprintln(&b, "interrupted: the results are incomplete")
	}
	fmt.Fprintf(&b, "%d of %d checks passed\n", passed, len(r.Invariants))
	return b.String()
}

// writeVerdict writes the result of an invariant. Its name stays on one line, for grep. A detail that
// does not fit behind it goes below.
func writeVerdict(b *strings.Builder, i Invariant) {
	const indent = "        "
	line, detail := "ok    "+i.Name, "("+i.Detail+")"
	if !i.OK {
		line = "FAIL  " + i.Name
	}
	switch {
	case i.Detail == "":
		fmt.Fprintln(b, line)
	case len(indent+detail) <= reportWidth:
		writeFilled(b, len(indent), line, detail)
	default:
		writeFilled(b, len(indent), append([]string{line}, strings.Fields(detail)...)...)
	}
}
