//go:build slow

package lifecycle

import (
	"cmp"
	"context"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/edgeproxy/edgeproxy/api"
	"github.com/edgeproxy/edgeproxy/cluster-tests/internal/harness"
)

// The rule for every step of every group: if steady clients fail, status warns within warnWithin, and the
// warning ends within endWithin of the repair.
const (
	warnWithin = 15 * time.Second
	endWithin  = 75 * time.Second
)

// statusInterval is the pause between two looks at status. While all clients are served, it is calmFactor times as long.
const statusInterval, calmFactor = 500 * time.Millisecond, 4

// statusWatch checks that rule for the clients at one POP. One goroutine uses it.
type statusWatch struct {
	d     *deployment
	pop   *pop
	peers []*pop // are asked while it does not answer

	warned  map[string][]time.Time // when there was a warning, by service
	judged  map[*client]int64      // the start of the last outage that was judged
	pending map[string]string      // warnings that came with failures, without their numbers; with their service
}

func (d *deployment) watchStatus(p *pop, g *clientGroup) {
	w := &statusWatch{d: d, pop: p, peers: d.others(p), warned: map[string][]time.Time{}, judged: map[*client]int64{}, pending: map[string]string{}}
	g.running.Go(func() { w.run(g.ctx, g.clients) })
}

func (w *statusWatch) run(ctx context.Context, clients []*client) {
	for i := 0; harness.WaitUntil(ctx, time.Now().Add(statusInterval)); i++ {
		if i%calmFactor != 0 && !slices.ContainsFunc(clients, (*client).hasTrouble) {
			continue
		}
		texts, own := w.warnings()
		now := time.Now()
		for _, c := range clients {
			if c.waitsLong() {
				w.d.timeline.addWait(c.service.name, now)
			}
			subject := c.service.name
			if !own {
				subject = w.pop.name
			}
			w.checkBegin(c, naming(texts, subject), now)
		}
		if own {
			w.checkEnd(texts, now)
		}
	}
}

// siteOfTarget has the service whose clients a route sends to an app.
var siteOfTarget = map[string]string{"static": "website", "blog": "website", "stock": "website", "prices": "website"}

var numbers = regexp.MustCompile(`[0-9]+`)

// warnings returns the warnings of the POP without their numbers, or those of a peer if it does not answer.
func (w *statusWatch) warnings() (texts []string, own bool) {
	for _, p := range append([]*pop{w.pop}, w.peers...) {
		if st, err := harness.GetJSON[api.Status](p.POP, "status"); err == nil {
			for _, warning := range st.Warnings {
				texts = append(texts, numbers.ReplaceAllString(warning.Text, "N"))
			}
			return texts, p == w.pop
		}
	}
	return nil, false
}

// naming returns the texts that have this word.
func naming(texts []string, word string) []string {
	return slices.DeleteFunc(slices.Clone(texts), func(text string) bool {
		return !slices.Contains(strings.FieldsFunc(text, func(r rune) bool { return strings.ContainsRune(` :;,"`, r) }), word)
	})
}

// checkBegin fails the test if a client has only failed for warnWithin, and no warning came in that time. One
// attempt that timed out is no outage, because the next one may be served, unless the test keeps up a fault.
func (w *statusWatch) checkBegin(c *client, texts []string, now time.Time) {
	name := c.service.name
	if len(texts) > 0 {
		w.warned[name] = append(w.warned[name], now)
	}
	began := c.failingSince.Load()
	if began == 0 {
		return
	}
	for _, text := range texts {
		w.pending[text] = name
	}
	since := time.Unix(0, began)
	if w.d.clock.between(since, now) < warnWithin || c.failures.Load() < 2 && !w.d.faultLasts.Load() || w.judged[c] == began {
		return
	}
	w.judged[c] = began
	if !slices.ContainsFunc(w.warned[name], func(at time.Time) bool { return at.After(since) && w.d.clock.between(since, at) <= warnWithin }) {
		w.d.fail("NO WARNING: %s: clients of %s at %s fail since %s", w.d.timeline.current().title, name, w.pop.name, since.Format(time.TimeOnly))
	}
}

// checkEnd fails the test if a warning outlasts the failures and long waits of its service by endWithin. Those at any
// POP count, because each POP shows the warnings of all. A warning about clients of which none has failed is stale too.
func (w *statusWatch) checkEnd(texts []string, now time.Time) {
	for _, text := range texts {
		service, rest, _ := strings.Cut(text, ":")
		isAboutVisitors := strings.Contains(rest, "clients failed") || strings.Contains(rest, "requests failed")
		if isAboutVisitors || strings.Contains(rest, "checks of / fail") {
			w.pending[text] = cmp.Or(siteOfTarget[service], service)
		}
	}
	for text, service := range w.pending {
		if !slices.Contains(texts, text) {
			delete(w.pending, text)
		} else if last := w.d.timeline.lastTroubleOf(service); last.IsZero() || w.d.clock.between(last, now) > endWithin {
			w.d.fail("STALE WARNING: %s: at %s: %s", w.d.timeline.current().title, w.pop.name, text)
			delete(w.pending, text)
		}
	}
}
