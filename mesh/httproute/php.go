package httproute

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"sync"
)

// PHP has three other paths to a page. A web server runs /a.php for /a.php/b, and /a/index.php for /a/: Table.find
// covers these two. And frameworks read /index.php/b as /b, which is called the page in this file.

const indexScript = "index.php"

func isScript(segment string) bool { return strings.HasSuffix(segment, ".php") }

// findPage returns the routes that match a reading only without its index.php. own are those that match with it.
func (t *Table) findPage(own []hit, host string, segments []string, loose bool) []hit {
	i := slices.IndexFunc(segments, func(s string) bool { return strings.HasPrefix(s, indexScript) })
	if i < 0 {
		return nil
	}
	page := slices.Clone(segments)
	page[i] = page[i][len(indexScript):] // Symfony needs no slash after it
	if page[i] == "" && i < len(page)-1 {
		page = slices.Delete(page, i, i+1)
	}
	return slices.DeleteFunc(t.find(nil, host, page, loose), func(h hit) bool { return hasRule(own, h.rule) })
}

func hasRule(hits []hit, r *rule) bool {
	return slices.ContainsFunc(hits, func(h hit) bool { return h.rule == r })
}

// addPage adds the restrictions that the routes of the page have together. Their off lifts none of d's own: a script
// that ignores the rest of its path would then be open.
func (d *Decision) addPage(hits []hit) {
	page := decide(hits, "/")
	d.pageHits, d.allows = hits, append(d.allows, page.allows...)
	d.addLoginsAndLimits(&page)
	if page.MaxBody > 0 {
		d.MaxBody = min(cmp.Or(d.MaxBody, page.MaxBody), page.MaxBody)
	}
	if page.Status >= 400 && d.Redirect == "" {
		d.Action = page.Action
	}
	for _, h := range hits {
		d.RequestHeaders = mergeHeaders(d.RequestHeaders, h.userHeaders())
	}
	if page.To == "" || page.To == d.To { // the headers for another app may hold its secrets
		d.RequestHeaders = mergeHeaders(d.RequestHeaders, page.RequestHeaders)
	}
	for _, h := range slices.Concat(page.PageHeaders, page.ResponseHeaders) {
		if h.forbidsSharing() {
			d.addResponseHeader(h)
		}
	}
}

func (d *Decision) addResponseHeader(h Header) {
	d.ResponseHeaders = mergeHeaders(d.ResponseHeaders, []Header{h})
	if d.PageHeaders != nil {
		d.PageHeaders = mergeHeaders(d.PageHeaders, []Header{h})
	}
}

// addLoginsAndLimits adds the restrictions of the page from which a client can be excepted.
func (d *Decision) addLoginsAndLimits(page *Decision) {
	for _, l := range page.Logins {
		d.require(l)
	}
	if isLooser(page.Limits, d.Limits) { // its bans still hold, and it counts the methods that the other does not
		d.Limits = slices.Concat(page.Limits, d.Limits)
	} else {
		d.Limits = slices.Concat(d.Limits, page.Limits)
	}
}

// isLooser reports whether the last limit of a has a higher rate than that of b.
func isLooser(a, b []RateLimit) bool {
	return len(a) > 0 && len(b) > 0 && rate(a[len(a)-1]) > rate(b[len(b)-1])
}

// ClosedDirectories returns advice for each status on an index.php that also closes a directory which is otherwise open.
func (l List) ClosedDirectories() (sentences []string) {
	table := sync.OnceValue(func() *Table { return NewTable(l) })
	for _, r := range l {
		if !r.namesIndexScript() || r.Value("status") == "" {
			continue
		}
		dir := strings.TrimSuffix(r.Path, indexScript)
		with := table().Match(r.Host, dir)
		without := decide(slices.DeleteFunc(with.hits, func(h hit) bool { return h.Pattern == r.Pattern }), dir)
		if with.Status >= 400 && without.Status < 400 {
			sentences = append(sentences, fmt.Sprintf("the status %d of route %s also closes %s; remove that route, or give =%s%[3]s the status too",
				with.Status, r.Pattern, dir, r.Host))
		}
	}
	return sentences
}
