package httproute

import (
	"cmp"
	"errors"
	"fmt"
	"net/url"
	"regexp"
	"strings"
	"unicode"
	"unicode/utf8"
)

// maxPattern is the length of the longest pattern, in bytes.
const maxPattern = 512

// Pattern is where a route applies: a path with all below it, or with Exact only that path.
type Pattern struct {
	Host  string // a name, a wildcard for one label, or "" for all hosts
	Path  string // escaped; it ends with a slash only if it is "/" or Exact
	Exact bool

	Endings string // only names with one of these; sorted, in lower case, and separated by commas
}

// String returns the form that ParsePattern reads.
func (p Pattern) String() string {
	if p.Exact {
		return "=" + p.Host + p.Path
	}
	if p.Endings != "" {
		return p.Host + strings.TrimSuffix(p.Path, "/") + "/*." + p.Endings
	}
	return p.Host + p.Path
}

// Sample returns the path of a request that the pattern takes.
func (p Pattern) Sample() string {
	return Pattern{Path: p.Path, Endings: before(p.Endings, ",")}.String()
}

// SampleBelow is Sample, but for a prefix it returns a path below it that no longer route takes.
func (p Pattern) SampleBelow() string {
	if p.Exact || p.Endings != "" {
		return p.Sample()
	}
	return strings.TrimSuffix(p.Path, "/") + "/*" // no route has that path
}

func (p Pattern) compare(q Pattern) int {
	return cmp.Or(cmp.Compare(p.Host, q.Host), cmp.Compare(p.Path, q.Path), cmp.Compare(p.String(), q.String()))
}

// segments returns the decoded segments of the path, without an empty last one.
func (p Pattern) segments() []string {
	if p.Path == "/" {
		return nil
	}
	return plainReading(strings.TrimSuffix(p.Path, "/"))
}

// HasHost reports whether the pattern is at a host, which is in lower case.
func (p Pattern) HasHost(host string) bool {
	if domain, isWildcard := strings.CutPrefix(p.Host, "*."); isWildcard {
		_, rest, _ := strings.Cut(host, ".")
		return rest == domain
	}
	return p.Host == "" || p.Host == host
}

// Contains reports whether all requests for q are also requests for p.
func (p Pattern) Contains(q Pattern) bool {
	isBelow := p.HasHost(q.Host) && strings.HasPrefix(q.Path+"/", strings.TrimSuffix(p.Path, "/")+"/")
	return p == q || !p.Exact && isBelow && p.coversEndings(q)
}

var hostPattern = regexp.MustCompile(`^(\*\.)?([a-z0-9_-]+\.)*[a-z0-9_-]*[a-z][a-z0-9_-]*$`)

// ParsePattern reads [HOST]/PATH, whose last segment may be *.ENDING,ENDING. A = before it means Exact.
func ParsePattern(text string) (p Pattern, err error) {
	rest, exact := strings.CutPrefix(strings.TrimSpace(text), "=")
	host, path, hasPath := strings.Cut(strings.TrimSpace(rest), "/")
	p = Pattern{Host: strings.TrimSuffix(strings.ToLower(host), "."), Exact: exact}
	path, p.Endings, err = cutEndings(path)
	switch {
	case err != nil:
	case exact && p.Endings != "":
		err = errors.New("a route with file extensions cannot be exact")
	case !hasPath || p.Host != "" && !hostPattern.MatchString(p.Host):
		err = errors.New("want /PATH or HOST/PATH without a scheme or port, such as /api, /*.css or www.example.com/")
	default:
		p.Path, err = escapePath(path)
	}
	if !exact {
		p.Path = cmp.Or(strings.TrimSuffix(p.Path, "/"), "/")
	}
	if err == nil && len(p.String()) > maxPattern {
		err = fmt.Errorf("it is longer than %d bytes", maxPattern)
	}
	if err != nil {
		return Pattern{}, fmt.Errorf("%.64q is not a valid path: %w", text, err)
	}
	return p, nil
}

// SlashNotes returns a sentence if ParsePattern has dropped a slash from the end of text to make p.
func (p Pattern) SlashNotes(text string) []string {
	if strings.HasSuffix(p.Path, "/") || !strings.HasSuffix(strings.TrimSpace(text), "/") {
		return nil
	}
	return []string{fmt.Sprintf("%s/ is read as %[1]s: the route is for %s itself and for all paths below it", p, p.Path)}
}

// escapePath returns a path in its usual spelling. The argument lacks the first slash.
func escapePath(path string) (escaped string, err error) {
	if strings.ContainsAny(path, "*?#") {
		return "", errors.New("a route has no pattern and no query; /api also takes all paths below /api, and /api/*.js,css those with these file extensions")
	}
	segments := strings.Split(path, "/")
	for i, raw := range segments {
		s, err := url.PathUnescape(raw)
		switch {
		case err != nil || !utf8.ValidString(s) || strings.ContainsFunc(s, unicode.IsControl):
			return "", errors.New("it has a control character, or an invalid escape with %")
		case s == "" && i < len(segments)-1, s == ".", s == "..", strings.ContainsAny(s, `/\;`), trimBlanks(s) != s:
			return "", errors.New(`apps read //, dot segments, \, ; and %2F in different ways`)
		}
		escaped += "/" + url.PathEscape(s)
	}
	return escaped, nil
}
