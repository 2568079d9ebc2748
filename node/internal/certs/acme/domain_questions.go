package acme

import (
	"context"
	"crypto/rand"
	"fmt"
	"net/http"
	"strings"
	"sync"
	"time"

	"github.com/edgeproxy/edgeproxy/mesh"
	"golang.org/x/sync/singleflight"
)

// This file asks the app of a site whether it allows a custom domain.

const (
	testMemory       = time.Minute // for which the result of a test with an impossible name holds
	failuresToReport = 10          // questions in a row
)

// Apps sends requests to the apps of sites. It is safe for concurrent use.
type Apps interface {
	// AskApp sends a GET to the app of a site, and returns the status of the response. target is a path with a query.
	AskApp(ctx context.Context, site *mesh.Service, target string) (status int, err error)
}

type decision int

const (
	unanswered decision = iota
	refused
	allowed
)

// verdict is the result of asking an app whether it allows a name.
type verdict struct {
	decision decision
	reason   string // unless the name is allowed
}

// asker asks apps. It is safe for concurrent use.
type asker struct {
	apps  Apps
	tests singleflight.Group // by siteKey

	mu    sync.Mutex
	sites map[string]askedSite // by siteKey
}

// askedSite records whether the app of one site answers, and whether it allows every name.
type askedSite struct {
	failures    int // questions in a row without an answer
	lastFailure string
	test        verdict // about a name that cannot exist
	testedAt    time.Time
}

// siteKey changes with the path, so that a corrected one is tested at once.
func siteKey(site *mesh.Service) string { return site.App + " " + site.OnDemandTLS }

// askAll returns the verdict of the sites. One site can allow a name, and all are needed to refuse it.
func (a *asker) askAll(ctx context.Context, sites []*mesh.Service, name string) (all verdict) {
	for i, site := range sites {
		v := a.ask(ctx, site, name)
		if v.decision == allowed {
			return v
		}
		if i == 0 || v.decision == unanswered {
			all = v
		}
	}
	return all
}

// ask returns the verdict of one site. A yes counts only if the app refuses a name that cannot exist. Otherwise the
// catch-all page of a single-page app would order certificates for anybody.
func (a *asker) ask(ctx context.Context, site *mesh.Service, name string) verdict {
	v := a.send(ctx, site, name)
	if v.decision != allowed {
		return v
	}
	switch test := a.test(ctx, site); test.decision {
	case allowed:
		return verdict{unanswered, "the app allows every name, even one that cannot exist, so its answer does not count"}
	case unanswered:
		return test
	}
	return v
}

// test returns the app's verdict about a random name under .invalid. It asks at most once in testMemory, or in
// refusalMemory if the app has not answered.
func (a *asker) test(ctx context.Context, site *mesh.Service) verdict {
	v, _, _ := a.tests.Do(siteKey(site), func() (any, error) {
		if known := a.stateOf(site); known.isTestValid(time.Now()) {
			return known.test, nil
		}
		v := a.send(ctx, site, strings.ToLower(rand.Text())+".invalid")
		if ctx.Err() == nil {
			a.update(site, func(s *askedSite) { s.test, s.testedAt = v, time.Now() })
		}
		return v, nil
	})
	return v.(verdict)
}

func (s askedSite) isTestValid(now time.Time) bool {
	if s.test.decision == unanswered {
		return now.Sub(s.testedAt) < refusalMemory
	}
	return now.Sub(s.testedAt) < testMemory
}

// send sends one question. It has the parameter of Caddy and that of kamal-proxy. name needs no escapes.
func (a *asker) send(ctx context.Context, site *mesh.Service, name string) (v verdict) {
	separator := "?"
	if strings.Contains(site.OnDemandTLS, "?") {
		separator = "&"
	}
	status, err := a.apps.AskApp(ctx, site, site.OnDemandTLS+separator+"domain="+name+"&host="+name)
	isBusy := status == http.StatusRequestTimeout || status == http.StatusTooManyRequests
	switch {
	case err != nil:
		v.reason = "the app has not answered whether it allows this name: " + err.Error()
	case status/100 == 2:
		v.decision = allowed
	case status/100 == 4 && !isBusy:
		v = verdict{refused, fmt.Sprintf("the app refuses this name (status %d)", status)}
	default:
		v.reason = fmt.Sprintf("the app has not answered whether it allows this name: it responded with status %d", status)
	}
	if ctx.Err() != nil { // the app is not to blame
		return v
	}
	a.update(site, func(s *askedSite) {
		s.failures, s.lastFailure = s.failures+1, v.reason
		if v.decision != unanswered {
			s.failures = 0
		}
	})
	return v
}

func (a *asker) stateOf(site *mesh.Service) askedSite {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.sites[siteKey(site)]
}

func (a *asker) update(site *mesh.Service, change func(*askedSite)) {
	a.mu.Lock()
	defer a.mu.Unlock()
	s := a.sites[siteKey(site)]
	change(&s)
	a.sites[siteKey(site)] = s
}

// fault returns why the site can get no new custom domain, or "".
func (a *asker) fault(site *mesh.Service) string {
	path, _, _ := strings.Cut(site.OnDemandTLS, "?") // a query may have a secret
	switch s := a.stateOf(site); {
	case s.failures >= failuresToReport:
		return fmt.Sprintf("the last %d questions at %s have failed, so no new custom domain gets a certificate (%s)", failuresToReport, path, s.lastFailure)
	case s.test.decision == allowed:
		return fmt.Sprintf("the app allows every name at %s, even one that cannot exist, so no new custom domain gets a certificate; "+
			"correct the path of --on-demand-tls, or let the app respond with 404 to unknown names", path)
	}
	return ""
}

// retests returns a task for each site with a fault whose last test is old. So its warning ends without a visitor.
func (a *asker) retests(sites []*mesh.Service, running map[string]bool) (due []task) {
	for _, site := range sites {
		isOld := time.Since(a.stateOf(site).testedAt) >= testMemory
		if isOld && !running[siteKey(site)] && a.fault(site) != "" {
			due = append(due, task{id: siteKey(site), priority: upkeepTask, run: func(ctx context.Context) { a.test(ctx, site) }})
		}
	}
	return due
}
