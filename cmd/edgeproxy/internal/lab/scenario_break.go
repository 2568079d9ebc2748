package lab

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/edgeproxy/edgeproxy/internal/loops"
)

// minVisitors is the number of visitors that must be served in a row while a backend is out.
const minVisitors = 10

// outage is a broken backend of the website, with the visitors of its region.
type outage struct {
	*scenario
	broken   *webBackend
	visitors []client

	served, failed int
}

// breakWeb lets a backend of the website answer 500 while it still accepts connections. It checks that all POPs take
// the backend out, that visitors then get no error, and that they return when the backend works again.
func (s *scenario) breakWeb(ctx context.Context, id string) (string, error) {
	b, err := s.findWebBackend(id)
	if err != nil {
		return "", err
	}
	if s.partition != nil {
		return "", errors.New("health checks do not reach all POPs in a partition: reconnect the POP first")
	}
	s.testbed.website.visiting.Lock() // the usual visitors expect no error
	defer s.testbed.website.visiting.Unlock()
	o := &outage{scenario: s, broken: b}
	o.visitors = slices.DeleteFunc(slices.Clone(s.traffic.clients), func(c client) bool { return c.place.Region != b.region })

	b.mock.SetBroken(true)
	s.say("%s accepts connections, but answers every request with 500", b.id)
	o.checkTakenOut(ctx)
	b.mock.SetBroken(false)
	s.say("%s works again", b.id)
	o.checkBack(ctx)
	return "break " + b.id, nil
}

// findWebBackend returns the backend of the website with this ID, or a random one if the ID is empty.
func (s *scenario) findWebBackend(id string) (*webBackend, error) {
	all := s.testbed.website.backends
	if len(all) < 2 {
		return nil, errors.New("the web app has no second backend to take over: start the lab with at least 2 POPs")
	}
	if id == "" {
		b, _ := choose(s, all)
		return b, nil
	}
	var ids []string
	for _, b := range all {
		if b.id == id {
			return b, nil
		}
		ids = append(ids, b.id)
	}
	return nil, fmt.Errorf("the web app has no backend %q: choose one of %s", id, strings.Join(ids, ", "))
}

// checkTakenOut sends visitors until no POP uses the backend, and then some more, which must all be served.
// The POP of the website may eject the backend as an outlier. The others learn the result of the health checks.
func (o *outage) checkTakenOut(ctx context.Context) {
	start, waiting := time.Now(), o.testbed.allPOPs()
	_, err := waitUntil(ctx, maxWait, func() bool {
		o.visit(ctx)
		waiting = slices.DeleteFunc(waiting, func(p *pop) bool {
			state := p.backend(ctx, o.broken.id).State
			isOut := state == "ejected" || state == "down"
			if isOut {
				o.say("%s has taken %s out after %.1f s: %s", p.name, o.broken.id, time.Since(start).Seconds(), state)
			}
			return isOut
		})
		return len(waiting) == 0
	})
	failedBefore := o.failed
	o.served, o.failed = 0, 0
	for range minVisitors {
		o.visit(ctx)
	}
	if ctx.Err() == nil {
		o.record("every POP takes "+o.broken.id+" out, and other backends serve its visitors", err == nil && o.failed == 0,
			"%d failed before; then %d served, %d failed%s", failedBefore, o.served, o.failed, errorSuffix(err))
	}
}

// checkBack sends visitors until the backend is up at every POP, and serves one.
func (o *outage) checkBack(ctx context.Context) {
	const longestEjection = 48 * time.Second // after several relapses
	took, err := waitUntil(ctx, longestEjection+maxWait, func() bool {
		return o.visit(ctx) == o.broken.id && o.testbed.allPOPsSee([]string{o.broken.id}, isUp(ctx), true)
	})
	if ctx.Err() == nil {
		o.record(o.broken.id+" gets its visitors back", err == nil && o.failed == 0,
			"up on every POP after %.1f s, %d failed%s", took.Seconds(), o.failed, errorSuffix(err))
	}
}

// visit counts the result of the next visitor. It returns the ID of the backend that has served it, or "".
func (o *outage) visit(ctx context.Context) (id string) {
	loops.Sleep(ctx, crowdInterval)
	page, _, err := o.testbed.website.get(ctx, o.visitors[(o.served+o.failed)%len(o.visitors)], "/")
	if _, scanErr := fmt.Sscanf(page, "Backend: %s", &id); err != nil || scanErr != nil {
		o.failed++
		return ""
	}
	o.served++
	return id
}
