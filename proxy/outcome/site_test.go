package outcome_test

import (
	"fmt"
	"math/rand/v2"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/internal/testkit/needs"
	"github.com/edgeproxy/edgeproxy/proxy/outcome"
)

const minute, hour, day = 60, 3600, 24 * 3600

// world is a site with its traffic, in virtual time.
type world struct {
	*rand.Rand
	site    *outcome.Site
	now     time.Time
	sources []*source
	nights  bool                 // visitors are rare for 8 hours a day
	fault   func(*outcome.Visit) // changes the answers
	verdict outcome.Verdict
}

// source sends requests at random times.
type source struct {
	rate, due float64 // a second; seconds until the next
	sleeps    bool
	visit     func() outcome.Visit
}

func newWorld(seed int) *world {
	return &world{Rand: rand.New(rand.NewPCG(uint64(seed), 1)), site: new(outcome.Site), now: time.Date(2026, 1, 1, 9, 0, 0, 0, time.UTC)}
}

func pick[T any](w *world, all ...T) T { return all[w.IntN(len(all))] }

func address(n int) netip.Addr {
	return netip.AddrFrom4([4]byte{10, byte(n >> 16), byte(n >> 8), byte(n)})
}

func answer(v *outcome.Visit, status int) {
	switch v.Status, v.Grade = status, outcome.Good; {
	case status == 410:
		v.Grade = outcome.Intended
	case status >= 500:
		v.Grade = outcome.Broken
	case status >= 400:
		v.Grade = outcome.Refused
	}
}

func request(client int, method, path string, status int) outcome.Visit {
	v := outcome.Visit{Client: address(client), Host: "www.example.com", Method: method, Path: path}
	answer(&v, status)
	return v
}

func (w *world) add(rate float64, visit func() outcome.Visit) *source {
	w.sources = append(w.sources, &source{rate: rate, due: w.ExpFloat64() / rate, visit: visit})
	return w.sources[len(w.sources)-1]
}

// until runs for some seconds, or until the condition holds. It reports whether it does.
func (w *world) until(seconds int, holds func() bool) bool {
	for range seconds {
		for _, s := range w.sources {
			for s.due--; s.due < 0; s.due += w.ExpFloat64() / s.rate {
				if s.sleeps && w.nights && w.now.Hour() < 8 && w.IntN(500) > 0 {
					continue
				}
				v := s.visit()
				if v.Time = w.now; w.fault != nil {
					w.fault(&v)
				}
				if v.Method != "" && w.IntN(3) == 0 {
					w.site.Add(&outcome.Visit{Outcome: outcome.Handshake, Time: w.now, Client: v.Client, Host: v.Host})
				}
				w.site.Add(&v)
			}
		}
		w.now = w.now.Add(time.Second)
		if w.verdict = w.site.Judge(w.now); holds() {
			return true
		}
	}
	return false
}

func (w *world) warns() bool   { return len(w.verdict.Outages) > 0 }
func (w *world) isQuiet() bool { return !w.warns() }

// part is a part of an invented site.
type part struct{ host, method, path string }

// invent draws a site with its visitors and its noise. The part that it returns has this many requests a second.
func (w *world) invent(rate float64) (chosen part) {
	clients, paths := pick(w, 5, 8, 30, 300, 50_000), strings.Fields("/ /shop /cart /search /api/orders /api/users /blog /login /static /account")
	w.Shuffle(len(paths), func(i, j int) { paths[i], paths[j] = paths[j], paths[i] })
	for i, path := range paths[:2+w.IntN(8)] {
		p := part{pick(w, "www.example.com", "www.example.com", "app.example.com"), pick(w, "GET", "GET", "POST"), path}
		pages, own, usual, refusal := []string{path}, rate*pick(w, 0.01, 0.1, 0.5, 2), pick(w, 0, 0, 0.01, 0.1, 0.3, 0.6, 0.9), pick(w, 401, 404)
		for n := range pick(w, 0, 0, 10, 100) * min(len(path)-1, 1) {
			pages = append(pages, fmt.Sprint(path, "/", n))
		}
		if i == 0 {
			chosen, own, usual = p, rate, pick(w, 0, 0, 0.01, 0.03)
		}
		w.add(own, func() outcome.Visit {
			v := request(w.IntN(clients), p.method, pick(w, pages...), 200)
			if v.Host = p.host; w.Float64() < usual {
				answer(&v, refusal)
			} else if w.IntN(200) == 0 || w.now.Unix()%(5*hour) < 2 { // the app restarts
				answer(&v, 502)
			}
			return v
		}).sleeps = true
	}
	const scanners, crawler, bot, banned = 1 << 20, 2 << 20, 3 << 20, 4 << 20
	w.add(pick(w, 0.05, 0.5), func() outcome.Visit {
		return request(scanners+w.IntN(5000), pick(w, "GET", "POST"), pick(w, "/.env", "/wp-login.php", "/%ff", "/cgi-bin/test"), pick(w, 404, 404, 403, 400, 500))
	})
	w.add(pick(w, 0.02, 0.3), func() outcome.Visit {
		return request(crawler+w.IntN(20), "GET", fmt.Sprint(pick(w, paths...), "/old-", w.Int()), 404)
	})
	for client, status := range []int{429, 403} {
		from, path := w.now.Add(time.Duration(w.IntN(600))*time.Second), pick(w, chosen.path, "/feed-"+"ab"[client:])
		w.add(pick(w, 0.05, 0.5), func() outcome.Visit {
			v := request([]int{bot, banned}[client], "GET", path, 200)
			if w.now.After(from) {
				answer(&v, status)
			}
			return v
		})
	}
	return chosen
}

// breakPart draws a fault that hits at least this part, and returns a test for the places that may be named.
func (w *world) breakPart(p part) (description string, fits func(outcome.Outage) bool) {
	scope, share, status := pick(w, "path", "path", "host", "method", "site"), 0.7+0.3*w.Float64(), pick(w, 400, 401, 403, 404, 413, 429, 500, 503, 200, 302, 0)
	if status == 0 {
		scope = "host"
	}
	w.fault = func(v *outcome.Visit) {
		switch {
		case w.Float64() > share, scope == "host" && v.Host != p.host, scope == "method" && v.Method != p.method:
		case scope == "path" && v.Path != p.path && !strings.HasPrefix(v.Path, p.path+"/"):
		case status == 0:
			v.Method, v.Path, v.Status, v.Grade, v.Outcome = "", "", 0, outcome.Refused, outcome.Handshake
		case status < 400:
			v.Status, v.Grade, v.Outcome = status, outcome.Broken, map[int]outcome.Outcome{200: outcome.Cut, 302: outcome.Redirected}[status]
		default:
			answer(v, status)
		}
	}
	return fmt.Sprintf("the %s of %v gives %d to %.0f %%", scope, p, status, 100*share), func(o outcome.Outage) bool {
		return o.Status == status && (scope != "path" || o.IsPath() && strings.HasPrefix(p.path, o.Name))
	}
}

func shortOrLong(short, long int) int {
	if needs.Variant.IsMet() {
		return long
	}
	return short
}

func TestInventedOutagesAreNamed(t *testing.T) {
	if needs.Variant.IsMet() {
		needs.Declare(t, needs.Variant, needs.CPU)
	}
	runs, named := shortOrLong(100, 1000), 0
	for seed := range runs {
		w := newWorld(seed)
		p := w.invent(pick(w, 1.0, 1, 2))
		if w.until(pick(w, 10*minute, 20*minute, shortOrLong(30*minute, hour)), w.warns) {
			t.Errorf("seed %d: false alarm: %+v", seed, w.verdict)
		}
		what, fits := w.breakPart(p)
		if w.until(30, func() bool { return w.warns() && fits(w.verdict.Outages[0]) }) {
			named++
		} else {
			t.Logf("seed %d: missed that %s: %+v", seed, what, w.verdict.Outages)
		}
		if w.fault = nil; !w.until(10*minute, w.isQuiet) {
			t.Errorf("seed %d: after the repair: %+v", seed, w.verdict)
		}
	}
	if t.Logf("%d of %d named within 30 s", named, runs); named*100 < runs*95 {
		t.Error("want 95 %")
	}
}

func TestInventedNoiseRaisesNothing(t *testing.T) {
	if needs.Variant.IsMet() {
		needs.Declare(t, needs.Variant, needs.CPU)
	}
	for seed := range shortOrLong(2, 12) {
		w := newWorld(seed)
		w.invent(pick(w, 0.02, 0.2, 1))
		if w.nights = true; w.until(shortOrLong(day, 30*day), w.warns) {
			t.Errorf("seed %d: at %s: %+v", seed, w.now, w.verdict)
		}
	}
}

// shop returns a site whose 20 visitors have been served for an hour.
func shop() *world {
	w := newWorld(1)
	w.add(0.2, func() outcome.Visit { return request(w.IntN(20), "GET", pick(w, "/", "/cart"), 200) })
	w.until(hour, w.warns)
	return w
}

func (w *world) fail(prefix string, status int) {
	w.fault = func(v *outcome.Visit) {
		if strings.HasPrefix(v.Path, prefix) {
			answer(v, status)
		}
	}
}

func TestOutageLastsThroughRestartsUntilItIsAccepted(t *testing.T) {
	needs.Slow(t)
	for status, path := range map[int]string{403: "/cart", 500: "/cart", 404: "/"} {
		w := shop()
		if w.fail(path, status); !w.until(5*minute, w.warns) {
			t.Fatalf("%d: no warning", status)
		}
		for range 3 {
			past := w.site.Past()
			w.site = new(outcome.Site)
			if w.site.Restore(past); w.until(9*hour, w.isQuiet) {
				t.Fatalf("%d: the warning ends at %s", status, w.now)
			}
		}
		w.site.Accept()
		if w.site.Borrow(shop().site.Past()); w.until(hour, w.warns) {
			t.Errorf("%d: accepted, but %+v", status, w.verdict)
		}
	}
}

func TestRemovedPageBecomesAdviceAnd410EndsIt(t *testing.T) {
	w := shop()
	if w.fail("/cart", 410); w.until(hour, w.warns) {
		t.Fatalf("410: %+v", w.verdict)
	}
	w.fail("/cart", 404)
	if !w.until(5*minute, w.warns) || w.until(23*hour, w.isQuiet) || !w.until(2*hour, w.isQuiet) || w.until(hour, w.warns) || !slices.Equal(w.verdict.Gone, []string{"/cart"}) {
		t.Fatalf("404: at %s: %+v", w.now, w.verdict)
	}
	if w.fail("/cart", 410); !w.until(5*minute, func() bool { return w.verdict.Gone == nil }) {
		t.Errorf("410 again: %+v", w.verdict)
	}
}

func TestNewPOPIsComparedWithAnother(t *testing.T) {
	w := shop()
	past := w.site.Past()
	w.site = new(outcome.Site)
	w.site.Restore(past[:len(past)/2])
	if w.fail("/", 404); w.until(hour, w.warns) || !w.verdict.Unserved {
		t.Fatalf("alone: %+v", w.verdict)
	}
	if w.site.Borrow(past); !w.until(2*minute, w.warns) || w.verdict.Unserved {
		t.Errorf("with the past of another POP: %+v", w.verdict)
	}
}

func TestDamagedPastIsIgnored(t *testing.T) {
	past := shop().site.Past()
	for i := 0; i < len(past); i += 17 {
		site, damaged := new(outcome.Site), slices.Clone(past)
		damaged[i] ^= 1
		site.Restore(past[:i])
		if site.Restore(damaged); site.Past() != nil {
			t.Fatalf("restored in spite of a wrong byte %d", i)
		}
	}
}

func TestTheOnlyClientOfASite(t *testing.T) {
	for name, c := range map[string]struct {
		fault func(*outcome.Visit)
		warns bool
	}{
		"gets 500":             {func(v *outcome.Visit) { answer(v, 500) }, true},
		"has its key refused":  {func(v *outcome.Visit) { answer(v, 401) }, true},
		"sends no password":    {func(v *outcome.Visit) { v.HasLogin = false; answer(v, 401) }, false},
		"tries a strange path": {func(v *outcome.Visit) { v.Path = "/api/%ff"; answer(v, 500) }, false},
	} {
		w := newWorld(1)
		w.add(1, func() outcome.Visit { v := request(1, "GET", "/api", 200); v.HasLogin = true; return v })
		w.until(hour, w.warns)
		if w.fault = c.fault; w.until(2*minute, w.warns) != c.warns {
			t.Errorf("%s: %+v", name, w.verdict)
		}
	}
}

func TestInventedPathsNeitherFillMemoryNorHideAnOutage(t *testing.T) {
	w := shop()
	w.add(50, func() outcome.Visit {
		return request(1000, "GET", "/"+strings.Map(func(r rune) rune { return r - '0' + 'a' }, fmt.Sprint(w.Int())), 200)
	})
	w.add(5, func() outcome.Visit { return request(w.Int(), "GET", fmt.Sprint("/scan/", w.Int()), 404) })
	if w.until(10*minute, w.warns) || len(w.site.Past()) > 350_000 {
		t.Fatalf("%d bytes: %+v", len(w.site.Past()), w.verdict)
	}
	if w.fail("/cart", 403); !w.until(5*minute, w.warns) || w.verdict.Outages[0].Name != "/cart" {
		t.Errorf("%+v", w.verdict)
	}
}

func TestWarningShowsNoSecretOfAPath(t *testing.T) {
	for path, want := range map[string]string{"/bot12:AAF3x/send": "/*", "/hook/9f3a77c1": "/hook", "/api/v2/secret": "/api/v2", "/\x1b[2J": "/*"} {
		w := shop()
		w.add(1, func() outcome.Visit { return request(99, "POST", path, 200) })
		w.until(minute, w.warns)
		w.fail(path, 500)
		if w.until(minute, func() bool { return false }); !w.warns() || w.verdict.Outages[0].Name != want {
			t.Errorf("%q: %+v", path, w.verdict)
		}
	}
}

func BenchmarkSiteAdd(b *testing.B) {
	for _, clients := range []int{1, 50_000} {
		b.Run(fmt.Sprint(clients, " clients"), func(b *testing.B) {
			site, v := shop().site, request(0, "GET", "/api/orders/12345", 200)
			b.ReportAllocs()
			for i := 0; b.Loop(); i++ {
				v.Client = address(i % clients)
				site.Add(&v)
			}
		})
	}
}
