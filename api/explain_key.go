package api

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/netip"
	"net/url"
	"strconv"
	"strings"

	"github.com/edgeproxy/edgeproxy/internal/affinitykey"
	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/proxy/route"
)

// keyExplainer is a POP that can explain a request with an affinity key. hash is that of route.Query.Key.
type keyExplainer interface {
	ExplainKey(ctx context.Context, client netip.Addr, app string, hash uint64) (route.Explanation, error)
}

var errNoAffinityKeys = &mesh.FieldError{Field: "key", Message: "this POP does not know affinity keys; upgrade it to 1.1 or later"}

// ExplainKey is ExplainURL, or POP.Explain if address is empty, for a request with an affinity key. The POP gets only
// the hash of key. If that is empty, the request has no key outside its URL.
func ExplainKey(ctx context.Context, pop POP, client netip.Addr, app, address, key string) (route.Explanation, error) {
	hash := affinitykey.Hash(key)
	if c, isRemote := pop.(*Client); isRemote && hash != 0 {
		query := url.Values{"client": {client.String()}, "app": {app}, "key_hash": {fmt.Sprintf("%016x", hash)}}
		if address != "" {
			query.Set("url", address)
		}
		e, err := call[route.Explanation](ctx, c, http.MethodGet, "/api/v1/explain", query, nil)
		if fe, ok := errors.AsType[*mesh.FieldError](err); ok && fe.Field == "key_hash" { // an unknown parameter
			err = errNoAffinityKeys
		}
		e.Candidates = orEmpty(e.Candidates)
		return e, err
	}
	if address != "" {
		return explainURL(ctx, pop, client, address, hash)
	}
	return explainApp(ctx, pop, client, app, hash)
}

// explainApp is POP.Explain for a request whose affinity key has this hash, or 0 for none.
func explainApp(ctx context.Context, pop POP, client netip.Addr, app string, hash uint64) (route.Explanation, error) {
	if hash == 0 {
		return pop.Explain(ctx, client, app)
	}
	if p, ok := pop.(keyExplainer); ok {
		return p.ExplainKey(ctx, client, app, hash)
	}
	return route.Explanation{}, errNoAffinityKeys
}

// parseKeyHash returns the parameter key_hash, or 0 if it is missing.
func parseKeyHash(query url.Values) (uint64, error) {
	text := query.Get("key_hash")
	hash, err := strconv.ParseUint(text, 16, 64)
	if query.Has("key_hash") && (err != nil || len(text) != 16) { // the error omits text, which may be the key itself
		return 0, &mesh.FieldError{Field: "key_hash", Message: "must be the first 16 hexadecimal digits of the key's SHA-256"}
	}
	return hash, nil
}

// keyInURL returns the affinity key that a URL has for a service, or "".
func keyInURL(u *url.URL, service *mesh.Service) string {
	source, _ := affinitykey.ParseSource(service.AffinityKey) // package mesh has checked it
	segments := strings.FieldsFunc(u.Path, func(r rune) bool { return r == '/' })
	switch {
	case source.Kind == affinitykey.Query: // ParseQuery drops a parameter with a semicolon, but the POP does not
		query, _ := url.ParseQuery(strings.ReplaceAll(u.RawQuery, ";", "%3B"))
		return query.Get(source.Name)
	case source.Kind == affinitykey.Path && source.Segment <= len(segments):
		return segments[source.Segment-1]
	}
	return ""
}
