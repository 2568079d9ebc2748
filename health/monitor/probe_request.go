package monitor

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"net"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"time"

	"github.com/edgeproxy/edgeproxy/health/checker"
	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/proxy/httpmsg"
	"github.com/edgeproxy/edgeproxy/proxy/outcome"
	"github.com/rs/zerolog"
)

const (
	minProbeTime = 10 * time.Second       // that a backend has for a probe
	minLateTime  = 500 * time.Millisecond // after which a probe is late
	slowFactor   = 4                      // times the usual time, from which a backend is too slow
	maxRedirects = 2
)

// probeRequest is one request of the prober: GET /, or the backend's own HTTP check.
type probeRequest struct {
	snap     *mesh.Snapshot
	backend  *mesh.Backend
	page     Page
	ownCheck *mesh.Check   // nil for GET /
	header   http.Header   // added to the usual ones
	usual    time.Duration // that the backend needs for it

	isUnshared bool // the reply to a request in flight will not do
}

func (r probeRequest) timeLimit() time.Duration { return max(minProbeTime, slowFactor*r.usual) }
func (r probeRequest) lateAfter() time.Duration { return max(minLateTime, 2*r.usual) }

// Reply is the result of a probe.
type Reply struct {
	// Outcome is Served for a pass. A failure is ServerError, Rejected (another wrong status), Timeout or Closed.
	// ConnectFailed says nothing about the app.
	Outcome outcome.Outcome
	Status  int // 0 without a response

	hasRetryAfter bool
	isRedirected  bool // it is the reply for the target of a redirect
	took          time.Duration
}

// String describes the reply for people.
func (r Reply) String() string {
	if r.Status != 0 {
		return fmt.Sprint("the backend responds with status ", r.Status)
	}
	return outcome.Cause(r.Outcome.String())
}

// send makes the request. It lets each status below 500 for / pass, because the prober has no login.
func (p *Prober) send(ctx context.Context, r probeRequest) (reply Reply) {
	began := time.Now()
	if r.ownCheck != nil {
		reply = p.sendOwnCheck(ctx, r)
	} else {
		reply = p.getHome(ctx, r)
	}
	reply.took = time.Since(began)
	return reply
}

func (p *Prober) sendOwnCheck(ctx context.Context, r probeRequest) Reply {
	c, target := p.checkerFor(r.backend, Target(r.snap, r.backend, *r.ownCheck))
	target.Check.Timeout = r.timeLimit()
	err := c.Check(ctx, target)
	if status, hasStatus := errors.AsType[checker.StatusError](err); hasStatus {
		return statusReply(status, outcome.Rejected)
	} else if err != nil {
		return errorReply(err)
	}
	return Reply{Outcome: outcome.Served}
}

// getHome follows redirects, because a web server often sends them without asking the app.
func (p *Prober) getHome(ctx context.Context, r probeRequest) Reply {
	ctx, cancel := context.WithTimeoutCause(ctx, r.timeLimit(), checker.ErrTimeout)
	defer cancel()
	site := r.snap.Service(r.page.Site)
	at := &url.URL{Scheme: "http", Host: cmp.Or(r.page.Host, site.Host(), r.backend.Host), Path: "/"}
	if site.Mode.TLS() {
		at.Scheme = "https"
	}
	for redirects := 0; ; redirects++ {
		res, err := p.get(ctx, r, at)
		if err != nil {
			reply := errorReply(cmp.Or(context.Cause(ctx), err))
			reply.isRedirected = redirects > 0
			return reply
		}
		if at = r.redirectTarget(at, res); at == nil || redirects == maxRedirects {
			reply := statusReply(checker.StatusError{Code: res.StatusCode, HasRetryAfter: res.Header["Retry-After"] != nil}, outcome.Served)
			reply.isRedirected = redirects > 0
			return reply
		}
	}
}

// get asks the backend for a URL of its site, with the headers that the POP gives to the requests of visitors.
func (p *Prober) get(ctx context.Context, r probeRequest, at *url.URL) (*http.Response, error) {
	target := Target(r.snap, r.backend, mesh.Check{Kind: mesh.CheckHTTP, Path: at.RequestURI()})
	target.Check.Host = cmp.Or(r.backend.Endpoint().HostHeader(), at.Host)
	c, target := p.checkerFor(r.backend, target)
	client, host := httpmsg.OwnClient.Addr().String(), cmp.Or(at.Host, target.Check.Host, "localhost")
	if at.Host == "" && target.Check.Host == "" && !r.backend.Transport.IsSocket() {
		host = target.Addr.String()
	}
	requestID := fmt.Sprintf("%016x%016x", rand.Uint64(), rand.Uint64())
	header := http.Header{
		"X-Forwarded-For": {client}, "X-Real-Ip": {client}, "X-Forwarded-Proto": {at.Scheme}, "X-Forwarded-Host": {host},
		"X-Request-Id": {requestID}, "Edgeproxy-Pop": {r.snap.Self.Node}, httpmsg.CheckHeader: {"1"},
	}
	maps.Copy(header, r.header)
	return c.Get(ctx, target, header)
}

// redirectTarget returns where a response redirects to, or nil unless a visitor would get that URL from the same app.
func (r probeRequest) redirectTarget(from *url.URL, res *http.Response) *url.URL {
	to, err := from.Parse(res.Header.Get("Location"))
	if err != nil || res.StatusCode/100 != 3 || to.Scheme != from.Scheme {
		return nil
	}
	page := r.page
	page.Host = strings.ToLower(to.Hostname())
	if to.Host == r.backend.Addr.String() || to.Host == r.backend.Endpoint().HostHeader() { // the app repeats its header Host
		page.Host = from.Host
	}
	to.Host, to.Path = page.Host, cmp.Or(to.Path, "/")
	isSameSite := to.Host == from.Host || slices.Contains(r.snap.Service(page.Site).SNI, to.Host)
	isSameURL := to.Host == from.Host && to.RequestURI() == from.RequestURI()
	if !isSameSite || isSameURL || !page.Forwards(r.snap, to.EscapedPath()) {
		return nil
	}
	return to
}

// checkerFor returns a checker that reaches the backend, and the target for it. It uses a link if only another POP does.
func (p *Prober) checkerFor(b *mesh.Backend, target checker.Target) (*checker.Checker, checker.Target) {
	if b.Through == "" {
		return p.monitor.checker, target
	}
	if b.Transport.IsSocket() { // the other POP opens it
		target.Transport, target.Check.Host = mesh.Transport{}, cmp.Or(target.Check.Host, "localhost")
	}
	dial := func(ctx context.Context, _, _ string) (net.Conn, error) { return p.links.Dial(ctx, b.Through, b.ID) }
	return checker.New(checker.Config{Dial: dial}, zerolog.Nop()), target
}

// statusReply returns the reply for a status. below500 is its outcome unless it is a server error.
func statusReply(status checker.StatusError, below500 outcome.Outcome) Reply {
	reply := Reply{Outcome: below500, Status: status.Code, hasRetryAfter: status.HasRetryAfter}
	if status.Code >= http.StatusInternalServerError {
		reply.Outcome = outcome.ServerError
	}
	return reply
}

func errorReply(err error) Reply {
	if errors.Is(err, checker.ErrTimeout) {
		return Reply{Outcome: outcome.Timeout}
	}
	if _, isBroken := errors.AsType[checker.BrokenError](err); isBroken && !errors.Is(err, context.Canceled) {
		return Reply{Outcome: outcome.Closed}
	}
	return Reply{Outcome: outcome.ConnectFailed}
}
