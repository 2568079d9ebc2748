package web

import (
	"cmp"
	"net/http"
	"slices"
	"time"

	"github.com/edgeproxy/edgeproxy/internal/rawurl"
	"github.com/edgeproxy/edgeproxy/proxy/internal/cache"
	"github.com/edgeproxy/edgeproxy/proxy/internal/headername"
)

// maxFillWait is how long a request waits for another one that fetches the same answer.
const maxFillWait = 5 * time.Second

// caching is the state of a request to a service with a cache.
type caching struct {
	key      cache.Key
	personal bool   // the client has sent a cookie or a login
	partial  bool   // it asks for no whole answer, or forbids keeping it
	status   string // for the header Cache-Status
	hit      bool   // the app was not asked

	fill        *cache.Fill  // nil unless the app is asked
	expired     *cache.Entry // nil if the cache has nothing for the request
	revalidates bool         // the request to the app has the conditions of expired, not those of the client
	keeps       bool         // the body goes into the fill
	learns      bool         // the body is searched for hints, if it is a page
}

// newCaching reads what the cache needs of a request, before its header is changed for the app.
func (x *exchange) newCaching() *caching {
	r, h := x.request, x.request.Header
	return &caching{
		key:      x.keyOf(x.site, rawurl.Target(r.URL)),
		personal: h["Cookie"] != nil || h["Authorization"] != nil,
		partial:  r.Method == http.MethodHead || h["Range"] != nil || hasItem(h, "Cache-Control", "no-store"),
	}
}

// keyOf returns the key of a URL at the request's host, for this client. target is the site that its routes lead to.
func (x *exchange) keyOf(target *Site, url string) cache.Key {
	k := cache.Key{Versions: [2]uint64{x.entry.version, target.version}, Site: x.entry.service.App, Target: target.service.App,
		Scheme: x.scheme, Host: x.request.Host, URL: url}
	if k.App = x.server.cfg.Router.ShareOf(k.Target, x.route.Client.Addr()); k.Host == "" {
		k.Host = x.client.local.String()
	}
	return k
}

// overrides are headers with which some apps let a client change the method or the path.
var overrides = []string{"X-Http-Method-Override", "X-Http-Method", "X-Method-Override", "X-Original-Url", "X-Rewrite-Url"}

// bypass returns the Cache-Status of a request that neither fills nor hits, or "".
func (x *exchange) bypass(out *http.Request) string {
	switch {
	case out.Method != http.MethodGet && out.Method != http.MethodHead:
		return "fwd=method"
	case x.request.ContentLength != 0 || out.Header["Upgrade"] != nil:
		return `fwd=bypass; detail="the request has a body or asks for an upgrade"`
	case x.site.closed, x.client.listener.shedding.Load(): // a process that drains gets no purges
		return "fwd=bypass"
	}
	for name := range out.Header {
		if slices.ContainsFunc(overrides, func(o string) bool { return headername.Same(o, name) }) {
			return `fwd=bypass; detail="a header overrides the method or the path"`
		}
	}
	return ""
}

// forwardOrHit answers from the cache, or else forwards the request.
func (x *exchange) forwardOrHit(out *http.Request) {
	c, store := x.caching, x.server.Cache
	if c.status = x.bypass(out); c.status != "" {
		x.forwardPastCache(out)
		return
	}
	request := cache.Request{Key: c.key, Header: out.Header, Since: x.started, Partial: c.partial}
	var patience <-chan time.Time
	for now := x.started; ; now = time.Now() {
		found := store.Lookup(request, now)
		if found.Fill == nil && found.Wait == nil ||
			found.Entry.ServesWhileRefreshed(now) && (found.Fill == nil || x.refreshInBackground(out, found.Fill, found.Entry)) {
			x.serveHit(found.Entry, now)
			return
		}
		if c.status = "fwd=miss"; patience == nil {
			x.sendHints()
			patience = time.After(maxFillWait)
		}
		if found.Fill != nil {
			x.forwardAndFill(out, found)
			return
		}
		select {
		case <-found.Wait:
		case <-x.ctx.Done():
			x.fail(errClientLeft)
			return
		case now = <-patience:
			if found.Entry.ReplacesFailure(now) {
				x.serveInPlaceOf(errSilent, found.Entry)
				return
			}
			store.StopWaiting(c.key, now)
			request.Impatient = true
		}
	}
}

// forwardPastCache forwards a request that neither fills nor hits. A successful write drops what is kept for its URL.
func (x *exchange) forwardPastCache(out *http.Request) {
	res, err := x.fetch(out)
	reads := slices.Contains([]string{http.MethodGet, http.MethodHead, http.MethodOptions, http.MethodTrace}, out.Method)
	if err == nil && !reads && res.StatusCode < http.StatusBadRequest {
		var keys []cache.Key
		k := x.caching.key
		for _, k.App = range x.site.service.ServingApps() {
			for _, k.Scheme = range [...]string{"http", "https"} {
				keys = append(keys, k)
			}
		}
		x.server.Cache.Drop(keys...)
	}
	x.deliver(out, res, err)
}

// forwardAndFill asks the app, and keeps its answer if it may. If the app fails, an expired entry may take its place.
func (x *exchange) forwardAndFill(out *http.Request, found cache.Found) {
	c := x.caching
	if c.fill, c.expired = found.Fill, found.Entry; c.expired != nil {
		c.status = "fwd=stale"
	}
	defer c.endFill()
	if !c.partial {
		defer x.outliveClient(c.fill)()
		out = c.revalidation(out)
	}
	res, err := x.fetch(out)
	switch failure := x.failureOf(res, err); {
	case failure != nil && c.hasFallback() && x.cause() != errClientLeft && x.cause() != errEnded:
		c.fill.Refuse(false, time.Now())
		if err == nil {
			res.Body.Close()
		}
		x.serveInPlaceOf(failure, c.expired)
		return
	case failure != nil:
		c.fill.Refuse(false, time.Now())
	case c.partial:
		c.status += `; detail="not kept: the request is a HEAD, or has Range or no-store"`
		c.endFill()
	case res.StatusCode == http.StatusNotModified && !c.revalidates:
		x.fillBesideClient(out, res, found.Unshared)
	case res.StatusCode == http.StatusNotModified:
		x.site.counters.cacheMisses.Add(1)
		x.serveEntry(x.renew(out, res), time.Now())
		return
	default:
		x.tapBody(out, res)
	}
	x.site.counters.cacheMisses.Add(1)
	x.deliver(out, res, err)
}

// failureOf returns why the result of a fetch is a failure of the app, or nil.
func (x *exchange) failureOf(res *http.Response, err error) error {
	if err != nil {
		return cmp.Or(x.cause(), asFailure(err))
	}
	if res.StatusCode >= http.StatusInternalServerError {
		return errServerError
	}
	return nil
}

// hasFallback reports whether an expired entry can take the place of a failure. c may be nil.
func (c *caching) hasFallback() bool {
	return c != nil && c.expired.ReplacesFailure(time.Now()) && !c.fill.IsSpoiled()
}

func (c *caching) endFill() {
	if c.fill != nil {
		c.fill.End()
	}
}

// completeHeader adds Cache-Status to the header of an answer, and removes its tags.
func (c *caching) completeHeader(h http.Header) {
	h["Cache-Status"] = append(slices.Clip(h["Cache-Status"]), "edgeproxy; "+c.status)
	for _, name := range cache.TagHeaders {
		delete(h, name)
	}
}
