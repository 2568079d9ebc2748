package monitor

import (
	"cmp"
	"context"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/edgeproxy/edgeproxy/internal/loops"
	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/mesh/dispatch"
	"github.com/edgeproxy/edgeproxy/mesh/httproute"
)

const (
	loginInterval = 2 * time.Second
	loginPause    = time.Minute // after a response that is no refusal
)

// LoginRoute is a route with a login server.
type LoginRoute struct {
	Site, Host string
	Place      httproute.Pattern
	App, URI   string // of the login server
}

// LoginTrials finds the login servers that admit a request without credentials. It asks about each new or changed route
// until the server has refused once. The request goes straight to the server, so it meets no other guard and not the
// site's app. A new process asks again. The zero value is ready, and safe for concurrent use.
type LoginTrials struct {
	mu     sync.Mutex
	trials map[LoginRoute]loginTrial // only Run writes it
}

type loginTrial struct {
	admits, hasRefused bool
	next               time.Time
}

// Admitting returns the routes whose login server has admitted the request.
func (l *LoginTrials) Admitting() (all []LoginRoute) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for r, trial := range l.trials {
		if trial.admits {
			all = append(all, r)
		}
	}
	return all
}

// Run makes the trials, one at a time, until ctx ends.
func (l *LoginTrials) Run(ctx context.Context, p *Prober) {
	var services []mesh.Service
	for loops.Sleep(ctx, loops.UntilTick(loginInterval)) {
		if current := p.router.Snapshot().Services; !mesh.SameSlice(current, services) {
			services = current
			l.setRoutes(services)
		}
		l.askDue(ctx, p)
	}
}

// askDue makes the trials that are due. A server that does not respond gets one request in each call, until it is down.
func (l *LoginTrials) askDue(ctx context.Context, p *Prober) {
	isSilent := map[string]bool{} // by app, so that a server that hangs delays the others only once
	for r, trial := range l.trials {
		if isDue := !trial.hasRefused && time.Now().After(trial.next); !isDue || isSilent[r.App] {
			continue
		}
		if status, ok := p.askLoginServer(ctx, r); ok {
			l.record(r, status)
		} else {
			isSilent[r.App] = true
		}
	}
}

// setRoutes replaces the routes, and keeps the trials of those that have not changed.
func (l *LoginTrials) setRoutes(services []mesh.Service) {
	next := map[LoginRoute]loginTrial{}
	for _, site := range services {
		for _, r := range site.Routes {
			if server := r.OwnLoginServer(); server != nil {
				host := cmp.Or(slices.Concat([]string{r.Host, site.Host()}, site.SNI)...)
				key := LoginRoute{site.App, strings.Replace(host, "*", "edgeproxy-probe", 1), r.Pattern, server.App, server.URI}
				next[key] = l.trials[key]
			}
		}
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.trials = next
}

// record stores the response to a trial. A failure of the server leaves the last verdict.
func (l *LoginTrials) record(r LoginRoute, status int) {
	l.mu.Lock()
	defer l.mu.Unlock()
	trial := l.trials[r]
	if isVerdict := status < http.StatusInternalServerError && status != http.StatusTooManyRequests; isVerdict {
		trial.admits = status < http.StatusMultipleChoices
		trial.hasRefused = !trial.admits
	}
	trial.next = time.Now().Add(loginPause)
	l.trials[r] = trial
}

// askLoginServer returns the server's status for a visitor without credentials, or false if no backend responds.
func (p *Prober) askLoginServer(ctx context.Context, r LoginRoute) (status int, ok bool) {
	ctx, cancel := context.WithTimeout(ctx, minProbeTime)
	defer cancel()
	snap := p.router.Snapshot()
	apps := dispatch.ToLoginServer(snap, new(snap.Service(r.Site)), r.App).Open()
	at, _ := url.ParseRequestURI(r.URI) // package httproute has checked it
	at.Scheme, at.Host = "https", r.Host
	header := http.Header{"X-Forwarded-Method": {http.MethodGet}, "X-Forwarded-Uri": {r.Place.Sample()}}
	for _, b := range p.router.Usable(r.App, maxHomeBackends, time.Now()) {
		if b.IsDirectory() || !slices.Contains(apps, b.App) { // the proxy accepts no verdict of theirs
			continue
		}
		if res, err := p.get(ctx, probeRequest{snap: snap, backend: b, header: header}, at); err == nil {
			return res.StatusCode, true
		}
	}
	return 0, false
}
