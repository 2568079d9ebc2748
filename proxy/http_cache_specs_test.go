package proxy

import (
	"fmt"
	"io"
	"net/http"
	"net/netip"
	"sync/atomic"
	"testing"
	"time"
)

// RFC 9110, 14.2: ranges have other units too, and only GET has them. RFC 9111, 4.3.2: a cache does not evaluate
// the conditions that are meant for the origin.
func TestUnknownRangesAndConditionsReachTheApp(t *testing.T) {
	s := startCaching(t, "HTTP/1.1", func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Cache-Control", public)
		_, _ = io.WriteString(w, "got <"+r.Header.Get(r.Header.Get("Echo"))+">")
	})
	s.get(t, "/").expectCache(t, "stored")
	for name, values := range map[string][]string{
		"Range":               {"items=0-9", "0-24", "Bytes=0-1", "bytes=", "bytes=3", "bytes=3-1", "bytes=-0", "bytes=0-1,x", "bytes=0-99999999999999999999"},
		"If-Match":            {`"v2"`},
		"If-Unmodified-Since": {"Sun, 06 Nov 1994 08:49:37 GMT"},
		"If":                  {`(["v2"])`},
	} {
		for _, value := range values {
			s.get(t, "/", name, value, "Echo", name).expect(t, 200, "got <"+value+">").expectCache(t, "fwd=bypass")
		}
	}
	s.do(t, http.MethodHead, "/", nil, "Range", "bytes=0-1").expect(t, 200, "").expectCache(t, "fwd=bypass")
	for _, value := range []string{"bytes=0-", "bytes=-2", "bytes=4-99", "bytes=0-0, 4-5"} {
		s.get(t, "/", "Range", value).expect(t, 206, "<>").expectCache(t, "hit")
	}
}

// startBehindForwarder starts a site whose test clients are trusted forwarders.
func startBehindForwarder(t *testing.T, routes ...string) (webRelay, browser) {
	s := setup{quiet: true, targets: []target{webBackend(t, "a", publicPage)},
		Forwarders: []netip.Prefix{netip.MustParsePrefix("127.0.0.0/8")}}
	r := startSites(t, s, cachingService(t, routes...))
	return r, r.browser(t, "HTTP/1.1")
}

// Cloudflare's "Purge cache by cache-tags": the CDN reads the tags from the origin's answer, and hides them from visitors.
func TestTrustedForwarderGetsTheTags(t *testing.T) {
	_, cdn := startBehindForwarder(t)
	for _, status := range []string{"stored", "hit"} {
		a := cdn.get(t, "/", "X-Forwarded-For", "192.0.2.7", "Sec-Ch-Set-Cache-Tag", "a", "Sec-Ch-Set-Surrogate-Key", "b")
		if h := a.expectCache(t, status).header; h.Get("Cache-Tag") != "a" || h.Get("Surrogate-Key") != "b" {
			t.Errorf("%s: %v", status, h)
		}
	}
}

// Google's "External Application Load Balancer overview": it appends the client's address, and then its own.
func TestLimitNoticesVisitorsBehindATrustedBalancer(t *testing.T) {
	for format, hidden := range map[string]bool{
		"192.0.2.%d,203.0.113.80":               true,
		"2001:db8::%d, 203.0.113.80, 127.0.0.7": true,
		"192.0.2.1:100%d":                       false,
		"192.0.2.1 , 127.0.0.%d":                false,
		"10.0.0.1, 192.0.2.1, 127.0.0.%d":       false,
	} {
		r, balancer := startBehindForwarder(t, "/ rate_limit=2/1h")
		for i := range 20 {
			balancer.get(t, "/", "X-Forwarded-For", fmt.Sprintf(format, i))
		}
		if found := r.server.RateLimits().Findings(time.Now()); (len(found) > 0 && found[0].Hidden) != hidden {
			t.Errorf("%s: %+v", format, found)
		}
	}
}

// A modulepreload in a header disallows import maps (HTML Standard, discussed in whatwg/html 9274). Nonces and hashes
// belong to the tag, so a hint lacks them.
func TestHintsChangeNoPage(t *testing.T) {
	const module = `<link rel=modulepreload href=/a.js>`
	pages := map[string]struct {
		text          string
		guests, users int // hints besides the style
	}{
		"/module":       {module, 1, 0},
		"/map":          {`<script type=ImportMap>{}</script>` + module, 0, 0},
		"/late-map":     {module + `<script type=importmap>{}</script>`, 0, 0},
		"/written-map":  {`<script>s.type = "importmap"</script>` + module, 0, 0},
		"/classic":      {`<script type=importmap>{}</script><script src=/a.js></script>`, 1, 1},
		"/nonce":        {`<script nonce=n src=/a.js></script>`, 0, 0},
		"/passed-nonce": {module + `<script type=module nonce=n>import "/a.js"</script>`, 0, 0},
		"/hash":         {module + `<script type=module integrity=sha256-x src=/a.js></script>`, 0, 0},
	}
	s := startCaching(t, "HTTP/2.0", func(w http.ResponseWriter, r *http.Request) {
		if page, ok := pages[r.URL.Path]; ok {
			_, _ = io.WriteString(w, `<html><link rel=stylesheet href=/a.css>`+page.text)
		} else {
			w.Header().Set("Cache-Control", public)
		}
	})
	s.get(t, "/a.css")
	s.get(t, "/a.js")
	for path, page := range pages {
		s.get(t, path)
		if guests, users := s.hints(t, path), s.hints(t, path, "Cookie", "a=1"); len(guests) != 1+page.guests || len(users) != 1+page.users {
			t.Errorf("%s: guests get %q, and users %q", path, guests, users)
		}
	}
}

func TestModuleHintsEndAfterADeploy(t *testing.T) {
	for name, deployed := range map[string]func(http.ResponseWriter){
		"import map": func(w http.ResponseWriter) { _, _ = io.WriteString(w, `<script type=importmap>{}</script>`) },
		"unreadable": func(w http.ResponseWriter) { w.Header().Set("Content-Encoding", "br") },
	} {
		var pages atomic.Int32
		s := startCaching(t, "HTTP/2.0", func(w http.ResponseWriter, r *http.Request) {
			if w.Header().Set("Content-Type", "text/html"); r.URL.Path == "/a.js" {
				w.Header().Set("Cache-Control", public)
			} else if pages.Add(1) > 1 {
				deployed(w)
			}
			_, _ = io.WriteString(w, `<script type=module src=/a.js></script>`)
		})
		s.get(t, "/a.js")
		s.get(t, "/")
		if first, next := s.hints(t, "/"), s.hints(t, "/"); len(first) != 1 || len(next) != 0 {
			t.Errorf("%s: the first visit gets %q, and the next one %q", name, first, next)
		}
	}
}
