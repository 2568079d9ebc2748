package dnsprovider

import (
	"cmp"
	"context"
	"crypto/tls"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"

	"github.com/edgeproxy/edgeproxy/internal/netx"
	"github.com/libdns/cloudflare"
	"github.com/libdns/libdns"
)

const (
	cloudflareHost = "api.cloudflare.com"
	maxResponse    = 1 << 20 // bytes
)

// Cloudflare's own codes of errors.
const (
	codeMalformedToken  = 6003 // comes with status 400
	codeMissingRecord   = 81044
	codeExistingRecord  = 81057
	codeIdenticalRecord = 81058
)

// cloudflareClient changes records through Cloudflare's API.
type cloudflareClient struct{ api *cloudflare.Provider }

func newCloudflare(token string, transport http.RoundTripper) Client {
	return cloudflareClient{&cloudflare.Provider{APIToken: token, HTTPClient: httpClient{transport}}}
}

func publicTransport() *http.Transport {
	return &http.Transport{Proxy: http.ProxyFromEnvironment, TLSClientConfig: &tls.Config{RootCAs: netx.PublicRoots()},
		TLSHandshakeTimeout: callTimeout, IdleConnTimeout: callTimeout, MaxResponseHeaderBytes: maxResponse}
}

func (c cloudflareClient) Add(ctx context.Context, r Record) error {
	_, err := c.api.AppendRecords(ctx, r.Zone+".", r.forLibdns())
	if hasCode(err, codeExistingRecord, codeIdenticalRecord) {
		return nil
	}
	return c.explain(err, r)
}

// failureKey is the context key of an *error, in which httpClient stores a failure.
type failureKey struct{}

func (c cloudflareClient) Delete(ctx context.Context, r Record) error {
	var searchErr error // libdns drops it, and would report success for a record that stays
	_, err := c.api.DeleteRecords(context.WithValue(ctx, failureKey{}, &searchErr), r.Zone+".", r.forLibdns())
	if hasCode(err, codeMissingRecord) {
		return nil
	}
	return c.explain(cmp.Or(err, ctx.Err(), searchErr), r)
}

func hasCode(err error, codes ...int) bool {
	status, _ := errors.AsType[statusError](err)
	return slices.Contains(codes, status.code)
}

func (r Record) forLibdns() []libdns.Record {
	return []libdns.Record{libdns.TXT{Name: strings.TrimSuffix(r.Name, "."+r.Zone), TTL: recordTTL, Text: r.Text}}
}

// explain turns an error of libdns into a cause and its remedy. It quotes no response, which may echo the token in any form.
func (c cloudflareClient) explain(err error, r Record) error {
	status, hasStatus := errors.AsType[statusError](err)
	_, isTransport := errors.AsType[transportError](err)
	switch {
	case err == nil:
		return nil
	case errors.Is(err, context.DeadlineExceeded):
		return unreachable(cloudflareHost, "no response within "+callTimeout.String())
	case isTransport:
		reason, _, _ := strings.Cut(err.Error(), ` "`) // net/http quotes a malformed response
		return unreachable(cloudflareHost, strings.ReplaceAll(reason, c.api.APIToken, "(hidden)"))
	case status.isAboutToken():
		return refusedToken(status.Error(), "set a valid token with Zone:Read and DNS:Edit for "+r.Zone+", and restart the POP")
	case status.status == http.StatusTooManyRequests:
		return fmt.Errorf("%w (%s); after 1,200 calls Cloudflare blocks the token's user for 5 minutes, so wait for the next try", ErrUnreachable, status)
	case status.status/100 == 4:
		return fmt.Errorf("the DNS provider rejects the TXT record %s (%w); check the zone's other records of that name, and its quota", r.Name, status)
	case hasStatus:
		return unreachable(cloudflareHost, status.Error())
	case strings.HasPrefix(err.Error(), "expected 1 zone"):
		return missingZone(r.Zone, "give the token access to that zone")
	}
	return unreachable(cloudflareHost, "invalid response")
}

// transportError means that a request got no response.
type transportError struct{ error }

func (e transportError) Unwrap() error { return e.error }

// statusError is a response that reports a failure.
type statusError struct {
	status int
	code   int // Cloudflare's own; 0: none
}

func (e statusError) Error() string {
	if e.code == 0 {
		return fmt.Sprintf("HTTP %d", e.status)
	}
	return fmt.Sprintf("HTTP %d, Cloudflare error %d", e.status, e.code)
}

func (e statusError) isAboutToken() bool {
	return e.status == http.StatusUnauthorized || e.status == http.StatusForbidden || e.code == codeMalformedToken
}

// httpClient sends the requests of libdns. It follows no redirect, and limits the size of a response.
type httpClient struct{ transport http.RoundTripper }

// Do implements cloudflare.HTTPClient. Its error is a transportError or a statusError.
func (c httpClient) Do(r *http.Request) (*http.Response, error) {
	response, err := c.send(r)
	if failure, ok := r.Context().Value(failureKey{}).(*error); ok && err != nil {
		*failure = err
	}
	return response, err
}

func (c httpClient) send(r *http.Request) (*http.Response, error) {
	response, err := c.transport.RoundTrip(r)
	if err != nil {
		return nil, transportError{err}
	}
	response.Body = http.MaxBytesReader(nil, response.Body, maxResponse)
	if response.StatusCode < http.StatusMultipleChoices {
		return response, nil
	}
	defer response.Body.Close()
	var body struct{ Errors [1]struct{ Code int } }
	_ = json.NewDecoder(response.Body).Decode(&body) // a proxy's page has no code
	return nil, statusError{response.StatusCode, body.Errors[0].Code}
}
