package httproute

import (
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"
)

// A route with endings, such as /uploads/*.php, matches names at any depth below its path. Its headers look at the last
// segment. Its restrictions look at every segment, and no longer path lifts them.

const maxEndings = 64

var endingPattern = regexp.MustCompile(`^[a-z0-9_~+-]+(\.[a-z0-9_~+-]+)*$`)

// cutEndings splits a path without its first slash into its directory and its sorted endings, if it has any.
func cutEndings(path string) (dir, endings string, err error) {
	start := strings.LastIndexByte(path, '/') + 1
	list, hasEndings := strings.CutPrefix(path[start:], "*.")
	if !hasEndings {
		return path, "", nil
	}
	all := slices.Compact(slices.Sorted(strings.SplitSeq(strings.ToLower(list), ",")))
	switch {
	case len(all) > maxEndings:
		return "", "", fmt.Errorf("it has %d file extensions, at most %d are allowed", len(all), maxEndings)
	case slices.ContainsFunc(all, func(ending string) bool { return !endingPattern.MatchString(ending) }):
		return "", "", errors.New("file extensions are letters and digits, separated by commas, as in /*.js,css,tar.gz")
	}
	return path[:start], strings.Join(all, ","), nil
}

// HasEnding reports whether a name has one of the pattern's endings, in any case.
func (p Pattern) HasEnding(name string) bool {
	if p.Endings == "" || !strings.Contains(name, ".") {
		return false
	}
	for ending := range strings.SplitSeq(p.Endings, ",") {
		if dot := len(name) - len(ending) - 1; dot >= 0 && name[dot] == '.' && strings.EqualFold(name[dot+1:], ending) {
			return true
		}
	}
	return false
}

// EachEnding returns a pattern for each ending of p, or only p if it has none.
func (p Pattern) EachEnding() (all []Pattern) {
	for _, p.Endings = range strings.Split(p.Endings, ",") {
		all = append(all, p)
	}
	return all
}

// coversEndings reports whether p takes every name that q takes.
func (p Pattern) coversEndings(q Pattern) bool {
	return p.Endings == "" || !slices.ContainsFunc(q.EachEnding(), func(one Pattern) bool { return !p.HasEnding("." + one.Endings) })
}

// checkEndings returns an error if a route has endings, and a setting that a visitor must not choose by an ending.
func (r Route) checkEndings() error {
	for _, s := range Settings {
		switch value := r.Value(s.Name); {
		case r.Endings == "", value == "", s.Name == "response_header", s.Name == "text":
		case s.Name != "allow" && s.Name != "status":
			return fmt.Errorf("%s: a route with file extensions can only set response headers, allow clients, or refuse with a status; use a path", s.Name)
		case value == Off:
			return fmt.Errorf("%s: cannot be off for file extensions; give the restriction a longer path, or remove it by '' with --force", s.Name)
		case !Guards(s.Name, value):
			return errors.New("status: a route with file extensions can only refuse; give 400 or more")
		}
	}
	return nil
}

// addEndingHit appends a route with endings if it matches. rest has the segments of the request below its path.
func (r *rule) addEndingHit(hits []hit, rest []string) []hit {
	isNamed := func(segment string) bool { // Windows ignores dots and blanks at the end of a name
		return r.HasEnding(strings.TrimRightFunc(segment, func(c rune) bool { return c == '.' || isBlank(c) }))
	}
	switch {
	case len(rest) > 0 && isNamed(rest[len(rest)-1]):
		return append(hits, hit{rule: r})
	case r.restricts && slices.ContainsFunc(rest, isNamed):
		return append(hits, hit{rule: r, onlyRestricts: true})
	}
	return hits
}

// addEndings applies what the routes with endings add after all others have decided.
func (d *Decision) addEndings() {
	var forPages []Header
	for _, h := range d.hits {
		if h.Endings != "" && h.allow != nil {
			d.allows = append(d.allows, *h.allow)
		}
		if !h.onlyRestricts {
			forPages = h.mergePageHeaders(forPages)
		}
	}
	if !slices.Equal(forPages, d.ResponseHeaders) {
		d.PageHeaders = append([]Header{}, forPages...)
	}
}

// mergePageHeaders is mergeHeaders for Decision.PageHeaders.
func (r *rule) mergePageHeaders(shorter []Header) []Header {
	if r.Endings == "" {
		return mergeHeaders(shorter, r.response)
	}
	var harmless, limits []Header
	for _, h := range r.response {
		switch {
		case GivesLifetime(h.Name):
			h.OnlyLimits = true
			limits = append(limits, h)
		case h.Name == "": // off for all
			shorter = slices.DeleteFunc(slices.Clone(shorter), func(old Header) bool { return !GivesLifetime(old.Name) && old.Name != "Vary" })
		case h.Name == "Vary" && h.hasValue():
			limits = append(limits, h)
		case h.Name != "Vary":
			harmless = append(harmless, h)
		}
	}
	return slices.Concat(mergeHeaders(shorter, harmless), limits)
}

// GivesLifetime reports whether a header tells caches how long they may keep a response.
func GivesLifetime(name string) bool {
	return strings.HasSuffix(name, "Cache-Control") || name == "Surrogate-Control" || name == "Edge-Control" || name == "Expires" || name == "X-Accel-Expires"
}

// givesPagesLifetime reports whether a route names the ending of a page, and tries to give it a lifetime.
func (r Route) givesPagesLifetime() bool {
	isLifetime := func(text string) bool { return GivesLifetime(headerOf(text).Name) && !strings.Contains(text, "no-") }
	return slices.ContainsFunc([]string{".html", ".htm", ".json"}, r.HasEnding) && slices.ContainsFunc(r.Settings["response_header"], isLifetime)
}

// matchImplied returns the restrictions of a file that a PHP site chooses for a request. No route's status closes
// the front controller.
func (t *Table) matchImplied(host, file string, isFront bool, request *Decision) (d Decision) {
	if !t.restrictsImplied {
		return d
	}
	hits := t.find(nil, host, looseReading(file), true)
	for _, h := range hits {
		isMissed := isFront && h.namesIndexScript() && !slices.ContainsFunc(request.hits, h.hasSameRule)
		if h.allow != nil && (h.Endings != "" || isMissed) {
			d.allows = append(d.allows, *h.allow)
		}
		if isMissed && h.Has(LogsIn) { // the request was not asked for that login
			d.Status = 403
		}
	}
	if acting := actingRule(t.withoutLooseExceptions(hits, host, file)); acting != nil && acting.Endings != "" && !isFront {
		d.Action = *acting.action
	}
	return d
}

func (p Pattern) namesIndexScript() bool { return strings.HasSuffix(p.Path, "/"+indexScript) }

func (h hit) hasSameRule(other hit) bool { return h.rule == other.rule }

// withoutLooseExceptions drops the exact routes that match only another spelling of the path, which is another file.
func (t *Table) withoutLooseExceptions(hits []hit, host, path string) []hit {
	plain := t.find(nil, host, slices.DeleteFunc(plainReading(path), func(s string) bool { return s == "" }), false)
	return slices.DeleteFunc(hits, func(h hit) bool { return h.Exact && !slices.ContainsFunc(plain, h.hasSameRule) })
}
