package httproute

import (
	"cmp"
	"slices"
	"strings"
)

// Table finds the routes of a request. It is immutable.
type Table struct {
	root     node
	reserved []Header // removed from each request, unless its routes set them

	restrictsImplied bool
}

// indexName is the file that web servers send for the path of its directory.
const indexName = "index.html"

// node is a path.
type node struct {
	rules        []*rule          // of the routes with this path, those that decide last
	plain, loose map[string]*node // the paths below it, by their next segment in each reading
	isScript     bool             // it also runs for the paths below it
}

// NewTable prepares routes for requests.
func NewTable(list List) *Table {
	t := &Table{}
	for _, name := range list.UserHeaders() {
		t.reserved = append(t.reserved, Header{Name: name})
	}
	for _, r := range list {
		n := &t.root
		for _, segment := range r.segments() {
			if n.plain == nil {
				n.plain, n.loose = map[string]*node{}, map[string]*node{}
			}
			if n.plain[segment] == nil {
				n.plain[segment] = &node{isScript: isScript(fold(segment))}
				n.loose[fold(segment)] = n.plain[segment]
			}
			n = n.plain[segment]
		}
		added := newRule(r)
		t.restrictsImplied = t.restrictsImplied || (r.Endings != "" || r.namesIndexScript()) && added.restricts
		n.rules = append(n.rules, added)
		slices.SortFunc(n.rules, compareRules)
	}
	return t
}

// compareRules orders the routes of one path. Of two lists of endings the shorter decides, and then the first in the alphabet.
func compareRules(a, b *rule) int {
	return cmp.Or(rank(a.Pattern)-rank(b.Pattern), strings.Count(b.Endings, ",")-strings.Count(a.Endings, ","), cmp.Compare(b.Endings, a.Endings))
}

// rank orders the patterns with one path: an exact one decides, then one with endings, and then a host before a wildcard before none.
func rank(p Pattern) (n int) {
	if p.Exact {
		n = 6
	} else if p.Endings != "" {
		n = 3
	}
	switch {
	case strings.HasPrefix(p.Host, "*"):
		return n + 1
	case p.Host != "":
		return n + 2
	}
	return n
}

// hit is a route that matches a request.
type hit struct {
	*rule
	// onlyRestricts is set if the path has an ending or a slash that the route lacks. Rails reads /login.json and
	// /login/ as /login. It is also set for the other paths to a PHP script.
	onlyRestricts bool
	isIndex       bool // the route is that of the path's index page, and only its allow and logins count
}

// Match returns what happens to a request. host is in lower case. path is escaped, and begins with a slash.
func (t *Table) Match(host, path string) Decision {
	segments := plainReading(path)
	d := decide(t.find(make([]hit, 0, 4), host, segments, false), path)
	if hits := t.findPage(d.hits, host, segments, false); len(hits) > 0 {
		d.addPage(hits)
	}
	d.RequestHeaders = mergeHeaders(t.reserved, d.RequestHeaders)
	d.Ambiguous = strings.HasSuffix(host, ".") || d.redirectsToRest() && beginsLikeHost(d.Rest) || !t.checkReadings(&d, host, path)
	return d
}

// matchFile returns the decision of the routes that match a file, but not the request that is answered with it.
// path is escaped, and is read as a directory does: it merges slashes, and takes one at the end for index.html.
func (t *Table) matchFile(host, path string, request *Decision) Decision {
	if strings.HasSuffix(path, "/") {
		path += indexName
	}
	hits := t.find(nil, host, slices.DeleteFunc(plainReading(path), func(s string) bool { return s == "" }), false)
	return decide(slices.DeleteFunc(hits, func(h hit) bool { return slices.Contains(request.hits, h) }), path)
}

// checkReadings reports whether no reading of a path has a dot segment, or meets a restriction that d lacks.
// It sets d.OtherTargets.
func (t *Table) checkReadings(d *Decision, host, path string) bool {
	stripped := ""
	if d.Strip {
		stripped, path = strings.TrimSuffix(path, d.Rest), d.Rest
	}
	forms := appendForms([]string{path})
	for _, form := range forms {
		segments := looseReading(stripped + form)
		if slices.Contains(segments, ".") || slices.Contains(segments, "..") {
			return false
		}
		hits := t.find(make([]hit, 0, 4), host, segments, true)
		for _, h := range t.findPage(hits, host, segments, true) {
			if h.mustApply() && !slices.Contains(d.pageHits, h) {
				return false
			}
		}
		for _, h := range hits {
			switch {
			case slices.Contains(d.hits, h):
			case h.mustApply():
				return false
			case h.Value("to") != "":
				d.OtherTargets = append(d.OtherTargets, h.action.To, cmp.Or(h.action.OtherApp(), h.action.To))
			}
		}
	}
	slices.Sort(d.OtherTargets)
	d.OtherTargets = slices.DeleteFunc(slices.Compact(d.OtherTargets), func(app string) bool { return app == d.To })
	return forms != nil
}

// mustApply reports whether harm is done if a request gets past the route by another spelling of its path.
func (r *rule) mustApply() bool {
	return r.Has(Limits) || r.request != nil || slices.ContainsFunc(r.response, Header.forbidsSharing)
}

// forbidsSharing reports whether a header keeps its response out of shared caches.
func (h Header) forbidsSharing() bool {
	value := strings.ToLower(h.Value)
	return strings.HasSuffix(h.Name, "Cache-Control") && (strings.Contains(value, "private") || strings.Contains(value, "no-store"))
}

// find appends the routes that match a reading, those that decide last.
func (t *Table) find(hits []hit, host string, rest []string, loose bool) []hit {
	for n := &t.root; n != nil; rest = rest[1:] {
		hits = n.addHits(hits, host, rest, false)
		if isEnd(rest) {
			hits = n.plain[indexName].addIndexHits(hits, host, true)
			hits = n.plain[indexScript].addIndexHits(hits, host, n == &t.root)
		}
		if len(rest) == 0 {
			break
		}
		below, next := n.plain, rest[0]
		if loose {
			below = n.loose
		}
		isLast := isEnd(rest[1:]) || isScript(next)
		for i := 1; isLast && i < min(len(next), maxPattern); i++ {
			if next[i] == '.' && below[next[:i]] != nil {
				hits = below[next[:i]].addHits(hits, host, nil, true)
			}
		}
		n = below[next]
	}
	return hits
}

// isEnd reports whether the rest of a reading is nothing, or only a slash.
func isEnd(rest []string) bool { return len(rest) == 0 || len(rest) == 1 && rest[0] == "" }

// addHits appends the routes of a node that match. rest has the segments of the request below the node.
func (n *node) addHits(hits []hit, host string, rest []string, hasEnding bool) []hit {
	isSamePage := isEnd(rest) || n.isScript
	for _, r := range n.rules {
		if !r.HasHost(host) || r.Exact && !isSamePage {
			continue
		}
		if r.Endings != "" {
			hits = r.addEndingHit(hits, rest)
			continue
		}
		isSamePath := isEnd(rest) && (len(rest) == 1) == strings.HasSuffix(r.Path, "/")
		onlyRestricts := hasEnding || r.Exact && !isSamePath
		if !onlyRestricts || r.restricts {
			hits = append(hits, hit{rule: r, onlyRestricts: onlyRestricts})
		}
	}
	return hits
}

// addIndexHits appends the routes of an index page that also guard the path of its directory. n may be nil. With
// onlyClients a status does not count: an app may well have a home page, and hide /index.html or /index.php.
func (n *node) addIndexHits(hits []hit, host string, onlyClients bool) []hit {
	if n == nil {
		return hits
	}
	for _, r := range n.rules {
		counts := !onlyClients || r.Sets(Selects)
		if r.HasHost(host) && r.restricts && counts && r.Endings == "" {
			hits = append(hits, hit{rule: r, onlyRestricts: true, isIndex: onlyClients})
		}
	}
	return hits
}
