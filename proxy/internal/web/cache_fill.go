package web

import (
	"context"
	"io"
	"maps"
	"net/http"
	"slices"
	"strconv"
	"time"

	"github.com/edgeproxy/edgeproxy/proxy/internal/cache"
	"github.com/edgeproxy/edgeproxy/proxy/internal/search"
)

const (
	orphanTime     = 10 * time.Second // for which a fill goes on after its client has left
	backgroundTime = time.Minute      // for a fill without a client
	maxBackground  = 64               // such fills at a time
)

// conditions are the headers with which a client asks for less than the whole answer.
var conditions = [...]string{"If-None-Match", "If-Modified-Since", "If-Match", "If-Unmodified-Since", "If-Range", "Range"}

// unconditional returns a copy of a request that asks for the whole answer.
func unconditional(out *http.Request) *http.Request {
	whole := *out
	whole.Method, whole.Header = http.MethodGet, maps.Clone(out.Header)
	for _, name := range conditions {
		delete(whole.Header, name)
	}
	return &whole
}

// revalidation returns a request that asks whether the expired entry is still right, or out if that has no ETag or date.
func (c *caching) revalidation(out *http.Request) *http.Request {
	if c.expired == nil || c.expired.Status != http.StatusOK {
		return out
	}
	name, value := "If-None-Match", c.expired.Header["Etag"]
	if value == nil {
		name, value = "If-Modified-Since", c.expired.Header["Last-Modified"]
	}
	if c.revalidates = value != nil; c.revalidates {
		out = unconditional(out)
		out.Header[name] = value
	}
	return out
}

// outliveClient lets the request go on for a while after its client has left, if the cache or other clients want its answer.
func (x *exchange) outliveClient(fill *cache.Fill) (stop func() bool) {
	client := x.ctx
	ctx, cancel := context.WithCancelCause(context.WithoutCancel(client))
	x.client.mu.Lock()
	x.ctx, x.cancel = ctx, cancel
	x.client.mu.Unlock()
	return context.AfterFunc(client, func() {
		if context.Cause(client) == context.Canceled && !x.client.cancelled.Load() && fill.IsWanted() {
			select {
			case <-ctx.Done():
			case <-time.After(orphanTime):
			}
		}
		cancel(context.Cause(client))
	})
}

// Reasons for which an answer is not kept, besides those of its headers.
const (
	fromOtherApp cache.Reason = "a fallback has answered"
	aboutRequest cache.Reason = "the app has refused this request"
	isEndless    cache.Reason = "it is a stream, or has trailers"
	hasNoEnd     cache.Reason = "it has neither a length nor chunks, so a cut would go unnoticed"
)

// judge returns the policy for an answer of the reserved backend, or why it must not be shared.
func (x *exchange) judge(status int, h http.Header) (cache.Policy, cache.Reason) {
	c, b := x.caching, x.choice.Backend
	if b != nil && b.App != c.key.App {
		return cache.Policy{}, fromOtherApp
	}
	if status == http.StatusBadRequest || status == http.StatusRequestTimeout || status == http.StatusTooManyRequests {
		return cache.Policy{}, aboutRequest
	}
	byRoutes := http.Header{}
	x.setAnswerHeaders(byRoutes, http.StatusOK)
	policy, why := cache.Judge(cache.Answer{Status: status, Header: h, ByRoutes: byRoutes, Personal: c.personal && (b == nil || b.Files == "")})
	if (why == cache.Unmarked || why == cache.NoLifetime) && h["Cache-Control"] != nil && byRoutes["Cache-Control"] != nil {
		why += " (the app's own Cache-Control counts, not the route's)"
	}
	return policy, why
}

// admit makes room for the body of an answer, unless there is a reason not to keep it. It reports whether it has.
func (c *caching) admit(why cache.Reason, length int64) bool {
	c.expired.SetFailing(false)
	if why == "" {
		why = c.fill.Expect(length)
	}
	if why == "" {
		c.status += "; stored"
		return true
	}
	c.status += `; detail="not kept: ` + string(why) + `"`
	c.fill.Refuse(why != cache.Personal && why != fromOtherApp && why != aboutRequest, time.Now())
	return false
}

// newEntry returns an entry without a body.
func (x *exchange) newEntry(status int, h http.Header) *cache.Entry {
	e := &cache.Entry{Status: status, Header: h.Clone(), IsFile: x.isFromDirectory()}
	removeHopByHop(e.Header)
	if e.Header["Date"] == nil {
		e.Header.Set("Date", time.Now().UTC().Format(http.TimeFormat))
	}
	return e
}

// renew returns the expired entry with the headers of a 304, and keeps that if it may still be shared.
func (x *exchange) renew(out *http.Request, res *http.Response) *cache.Entry {
	c, h := x.caching, maps.Clone(x.caching.expired.Header)
	delete(h, "Age")
	delete(h, "Date")
	if c.personal { // the 304 may have headers of this visitor, so it needs a mark of its own
		delete(h, "Cache-Control")
	}
	for name, values := range res.Header {
		switch name {
		case "Content-Length", "Content-Encoding", "Content-Type", "Etag", "Cache-Tag", "Surrogate-Key": // they describe the body
		case "Vary": // the body may depend on more than the condition did
			h[name] = slices.Compact(slices.Sorted(slices.Values(slices.Concat(h[name], values))))
		default:
			h[name] = values
		}
	}
	e := x.newEntry(c.expired.Status, h)
	e.Body = c.expired.Body
	c.status += "; fwd-status=304"
	policy, why := x.judge(e.Status, h)
	if why == cache.Unmarked && c.personal { // the entry is still good for others
		why = cache.Personal
	}
	if c.admit(why, 0) {
		c.fill.Commit(e, policy, out.Header, time.Now())
	}
	_, _ = io.Copy(io.Discard, res.Body) // there is no body, but its end frees the connection
	res.Body.Close()
	x.releaseBackend()
	return e
}

// tapBody makes the body of an answer fill the cache while it is read, and show its hints.
func (x *exchange) tapBody(out *http.Request, res *http.Response) {
	c := x.caching
	policy, why := x.judge(res.StatusCode, res.Header)
	switch {
	case why != "":
	case isStream(res.Header) || len(res.Trailer) > 0:
		why = isEndless
	case res.ProtoMajor == 1 && res.ContentLength < 0 && res.TransferEncoding == nil:
		why = hasNoEnd
	}
	if c.learns && isPage(res) {
		res.Body = &hintReader{ReadCloser: res.Body, key: c.key, fill: c.fill, gzipped: res.Header.Get("Content-Encoding") == "gzip"}
	}
	if c.keeps = c.admit(why, res.ContentLength); c.keeps {
		res.Body = &fillReader{ReadCloser: res.Body, fill: c.fill, entry: x.newEntry(res.StatusCode, res.Header), policy: policy, out: out, res: res}
	}
}

// fillReader is the body of an answer that is kept once it is complete.
type fillReader struct {
	io.ReadCloser
	fill   *cache.Fill
	entry  *cache.Entry // nil after the end of the fill
	policy cache.Policy
	out    *http.Request
	res    *http.Response
}

func (r *fillReader) Read(p []byte) (int, error) {
	n, err := r.ReadCloser.Read(p)
	switch e := r.entry; {
	case e == nil:
	case !r.fill.Append(p[:n]):
		r.entry = nil
	case err == io.EOF && len(r.res.Trailer) == 0:
		e.Body, r.entry = r.fill.Body(), nil
		e.Header["Content-Length"] = []string{strconv.Itoa(len(e.Body))}
		r.fill.Commit(e, r.policy, r.out.Header, time.Now())
	case err != nil:
		r.entry = nil
		r.fill.Refuse(false, time.Now())
	}
	return n, err
}

// isFilling reports whether the cache still wants the rest of the body. c may be nil.
func (c *caching) isFilling() bool { return c != nil && c.keeps && c.fill.IsWanted() }

// finishFill reads as much of a body as the cache wants.
func (c *caching) finishFill(body io.Reader) {
	for err := error(nil); err == nil && c.isFilling(); {
		_, err = io.CopyN(io.Discard, body, pieceSize)
	}
}

// fillBesideClient handles a 304 for the client's own copy. If the answer may be shared, the POP fetches it for the
// others. Otherwise returning visitors would never fill the cache.
func (x *exchange) fillBesideClient(out *http.Request, res *http.Response, wasUnshared bool) {
	c := x.caching
	c.status += "; fwd-status=304"
	if _, why := x.judge(http.StatusOK, res.Header); why == "" && !wasUnshared && x.refreshInBackground(out, c.fill, c.expired) {
		c.fill = nil
	} else {
		c.fill.Refuse(false, time.Now())
	}
}

// refreshInBackground takes a fill over, and fetches its answer without a client. It returns false if too many do so.
func (x *exchange) refreshInBackground(out *http.Request, fill *cache.Fill, expired *cache.Entry) bool {
	select {
	case x.server.background <- struct{}{}:
	default:
		return false
	}
	request := &http.Request{Method: http.MethodGet, Host: x.request.Host, URL: new(*x.request.URL), RequestURI: x.request.RequestURI}
	y := &exchange{server: x.server, settings: x.settings, client: x.client.listener.NewClient(x.client.peer, x.client.local),
		entry: x.entry, site: x.site, rules: x.rules, id: x.id, scheme: x.scheme, started: time.Now(),
		request: request, // without a version it is sent no 103
		route:   Route{Client: x.route.Client, App: x.route.App},
		goal:    search.Goal{Kind: search.Request, Attempts: x.goal.Attempts, Query: x.goal.Query},
		caching: &caching{key: x.caching.key, personal: x.caching.personal, fill: fill, expired: expired}}
	y.response.x = y
	y.body.init(y)
	y.ctx, y.cancel = context.WithCancelCause(y.client.ctx)
	go y.refresh(y.caching.revalidation(unconditional(out)))
	return true
}

// refresh is the whole exchange of a fill without a client. Its result counts in the outcomes of the app.
func (x *exchange) refresh(out *http.Request) {
	c, limit := x.caching, time.AfterFunc(backgroundTime, func() { x.cancel(errSilent) })
	res, err := x.fetch(out)
	x.progress.headerWait = time.Since(x.started)
	switch x.err = x.failureOf(res, err); {
	case x.err != nil:
		c.noteFailure()
	case res.StatusCode == http.StatusNotModified && c.revalidates:
		x.renew(out, res)
	default:
		x.tapBody(out, res)
		c.finishFill(res.Body)
	}
	if err == nil {
		res.Body.Close()
	}
	c.fill.End()
	x.count()
	x.releaseBackend()
	limit.Stop()
	x.client.cancel()
	<-x.server.background
}
