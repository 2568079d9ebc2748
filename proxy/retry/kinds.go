package retry

import (
	"strings"
	"time"

	"github.com/edgeproxy/edgeproxy/proxy/outcome"
)

// Each page of a blog or a shop is a kind of its own, and most are too rare to learn from. So the pages of a large
// folder also share one kind, such as /blog/*.

// minPages is the number of pages with content that make a folder large.
const minPages = 8

// kinds has the kinds that the app has served.
type kinds map[outcome.Kind]history

type history struct {
	servedAt   time.Time
	longest    time.Duration // of the recent responses with content
	hadContent bool
	pages      int // of a folder
}

func (h history) isNew() bool { return h.servedAt.IsZero() }

// with returns the history after one more response. The longest time halves within 14 quicker ones.
func (h history) with(a Attempt, status int, now time.Time) history {
	h.servedAt = now
	if hasContent(status) {
		h.hadContent, h.longest = true, max(now.Sub(a.Began), h.longest*19/20)
	}
	return h
}

// learn adds a response. A folder learns only from the first one of each page, because it stands for unknown pages.
func (k kinds) learn(a Attempt, status int, now time.Time) {
	own, isKnown := k[a.Kind]
	put(k, a.Kind, own.with(a, status, now))
	if a.HasQuery && !own.hadContent && hasContent(status) {
		put(k, a.anyQuery(), history{}.with(a, status, now))
	}
	if !isKnown && a.isPage() && hasContent(status) {
		folder := a.folder().Kind
		shared := k[folder].with(a, status, now)
		shared.pages++
		put(k, folder, shared)
	}
}

// mayWorkOnce reports whether a read whose kind has had no content may carry a code that works only once, as the
// callback of a login does. Its repeat would find the code used, and redirect to an error.
func (k kinds) mayWorkOnce(a Attempt) bool {
	if onlyRedirects := !k[a.Kind].isNew(); onlyRedirects {
		return a.HasQuery || strings.ContainsAny(a.Path, "0123456789") // otherwise this very URL has redirected before
	}
	pathHadContent := k[outcome.KindOf(a.Method, a.Path)].hadContent || k[a.anyQuery()].hadContent
	return a.HasQuery && !pathHadContent
}

// anyQuery returns a kind that all queries of the attempt's path share.
func (a Attempt) anyQuery() outcome.Kind { return outcome.KindOf(a.Method, a.Path+"?") }

// historyOf returns the history of the attempt's own kind, or else that of its large folder.
func (k kinds) historyOf(a Attempt) history {
	for _, as := range k.of(a) {
		if h, isKnown := k[as.Kind]; isKnown {
			return h
		}
	}
	return history{}
}

// of returns the attempt as each kind to which it belongs. Its own is the first.
func (k kinds) of(a Attempt) []Attempt {
	if !a.isPage() {
		return []Attempt{a}
	}
	if folder := a.folder(); k[folder.Kind].pages >= minPages {
		return []Attempt{a, folder}
	}
	return []Attempt{a}
}

// isPage reports whether the attempt can share the kind of its folder. Exports and the callbacks of logins mostly have
// a query, and the home page often works while the rest fails.
func (a Attempt) isPage() bool { return a.IsRead && !a.HasQuery && a.Path != "/" }

// folder returns the attempt with the kind and the path of its folder.
func (a Attempt) folder() Attempt {
	lastSlash := strings.LastIndexByte(strings.TrimSuffix(a.Path, "/"), '/')
	a.Path = a.Path[:lastSlash+1] + "*"
	a.Kind = outcome.KindOf(a.Method, a.Path)
	return a
}
