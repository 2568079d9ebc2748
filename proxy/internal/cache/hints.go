package cache

import (
	"bytes"
	"io"
	"net/url"
	"slices"
	"strings"
	"time"

	"golang.org/x/net/html"
)

const (
	maxHints     = 64 // of one page
	maxHintedURL = 512
)

// Hint is a style or a script that a page names.
type Hint struct {
	URL  string // path and query
	Link string // value of the header Link
}

// IsModule reports whether the hint names a JavaScript module. A browser keeps the outcome of such a hint for the
// page, also a failure, and may ignore import maps from then on.
func (h Hint) IsModule() bool { return strings.Contains(h.Link, "; rel=modulepreload") }

// Hints returns the hints of a page, and when they were learned.
func (s *Store) Hints(page Key, now time.Time) ([]Hint, time.Time) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if res := s.resources[page]; res != nil && now.Sub(res.learned) < maxStay {
		return res.hints, res.learned
	}
	return nil, time.Time{}
}

// SetHints replaces the hints of the fill's page, unless a purge has come.
func (f *Fill) SetHints(hints []Hint) {
	s := f.store
	s.mu.Lock()
	defer s.mu.Unlock()
	if f.spoiled {
		return
	}
	res := s.resourceLocked(f.id.key)
	s.setHintsLocked(res, hints, f.began)
	s.evictLocked()
	if len(res.forms) == 0 && s.hinted > s.limit/8 { // a crawler on private pages must not push the entries out
		s.recent.MoveToBack(res.element) // does nothing if it has just been evicted
	}
}

// setHintsLocked replaces the hints of a resource. The zero time says that it has none.
func (s *Store) setHintsLocked(res *resource, hints []Hint, learned time.Time) {
	if !res.learned.IsZero() {
		s.hinted -= res.size
	}
	growth := sizeOfHints(hints) - sizeOfHints(res.hints)
	res.hints, res.learned, res.size, s.used = hints, learned, res.size+growth, s.used+growth
	if !learned.IsZero() {
		s.hinted += res.size
	}
}

func sizeOfHints(hints []Hint) (size int64) {
	for _, h := range hints {
		size += sizeOf(h.URL, h.Link)
	}
	return size
}

// FindHints returns the styles and scripts of its own origin that an HTML page names, unless a hint could change what
// the page does. It ignores errors, so the page may be cut.
func FindHints(page Key, body io.Reader) []Hint {
	text, _ := io.ReadAll(body)
	hints := namedFiles(page, bytes.NewReader(text))
	// The words count anywhere: a script can write the import map, and a module passes its nonce on to its imports.
	text = bytes.ToLower(text)
	for _, word := range [...]string{"importmap", "nonce=", "integrity="} {
		if bytes.Contains(text, []byte(word)) {
			return slices.DeleteFunc(hints, Hint.IsModule)
		}
	}
	return hints
}

// namedFiles returns a hint for each style and script of the page's origin.
func namedFiles(page Key, body io.Reader) (hints []Hint) {
	origin, err := url.Parse(page.Scheme + "://" + page.Host + page.URL)
	if err != nil {
		return nil
	}
	base, templates, tokens := origin, 0, html.NewTokenizer(body)
	for len(hints) < maxHints {
		kind := tokens.Next()
		if kind == html.ErrorToken {
			break
		}
		name, _ := tokens.TagName()
		switch tag := string(name); {
		case tag == "template" && kind == html.EndTagToken:
			templates = max(templates-1, 0)
		case tag == "template":
			templates++
		case kind == html.EndTagToken || templates > 0:
		case tag == "base" && base == origin:
			if u, err := origin.Parse(attributes(tokens)["href"]); err == nil {
				base = u
			}
		case tag == "link" || tag == "script":
			address, parameters := preload(tag, attributes(tokens))
			if target := targetOf(address, base, origin); target != "" && !slices.ContainsFunc(hints, func(h Hint) bool { return h.URL == target }) {
				hints = append(hints, Hint{strings.Clone(target), "<" + target + ">; " + parameters})
			}
		}
	}
	return hints
}

func attributes(tokens *html.Tokenizer) map[string]string {
	all := map[string]string{}
	for more := true; more; {
		var name, value []byte
		name, value, more = tokens.TagAttr()
		all[string(name)] = strings.TrimSpace(string(value))
	}
	return all
}

// preload returns the address that a browser loads for a tag, or "", and the parameters of a Link that loads it in the same way.
func preload(tag string, attributes map[string]string) (address, parameters string) {
	lower := func(name string) string { return strings.ToLower(attributes[name]) }
	has := func(name string) bool { _, ok := attributes[name]; return ok }
	switch kind := lower("type"); {
	case has("nonce") || has("integrity"): // the page's policy may refuse a request without them
	case tag == "link" && lower("rel") == "stylesheet" && lower("media") != "print" && !has("disabled"):
		address, parameters = attributes["href"], "rel=preload; as=style"
	case tag == "link" && lower("rel") == "modulepreload":
		address, parameters = attributes["href"], "rel=modulepreload"
	case tag == "script" && kind == "module":
		address, parameters = attributes["src"], "rel=modulepreload"
	case tag == "script" && (kind == "" || strings.HasSuffix(kind, "/javascript")) && !has("nomodule"):
		address, parameters = attributes["src"], "rel=preload; as=script"
	}
	if lower("crossorigin") == "use-credentials" {
		parameters += "; crossorigin=use-credentials"
	} else if has("crossorigin") {
		parameters += "; crossorigin"
	}
	return address, parameters
}

// targetOf returns the path and query of an address. It returns "" if that has another origin, or does not fit into a header.
func targetOf(address string, base, origin *url.URL) string {
	u, err := base.Parse(address)
	if address == "" || err != nil || u.Scheme != origin.Scheme || !strings.EqualFold(u.Host, origin.Host) {
		return ""
	}
	target := u.RequestURI()
	isOdd := func(r rune) bool { return r <= ' ' || r > '~' || strings.ContainsRune(`<>"\`, r) }
	if len(target) > maxHintedURL || strings.HasPrefix(target, "//") || strings.ContainsFunc(target, isOdd) {
		return ""
	}
	return target
}
