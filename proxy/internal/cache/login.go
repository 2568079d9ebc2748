package cache

import (
	"slices"
	"strings"
)

// AddressHeaders have the address of a client, from the POP or from a CDN before it.
var AddressHeaders = []string{"X-Forwarded-For", "X-Real-Ip", "True-Client-Ip", "Fastly-Client-Ip", "Cf-Connecting-Ip"}

// harmless are the headers that browsers, tools and CDNs send for everybody. docs/reference/cache.md links here.
// A missing name costs two more requests to the app. A wrong one gives a user's answer to other visitors.
var harmless = append(strings.Fields(`Accept Accept-Charset Accept-Encoding Accept-Language Cache-Control Pragma Priority
	Range If-Range If-Match If-None-Match If-Modified-Since If-Unmodified-Since Te Content-Length Content-Type
	User-Agent Referer Origin Dnt Sec-Gpc Sec-Purpose Purpose Save-Data Upgrade-Insecure-Requests
	Alt-Used Sec-Speculation-Tags Service-Worker X-Moz
	Via Cdn-Loop Cf-Ipcountry Cf-Ray Cf-Visitor Cloudfront-Forwarded-Proto X-Amz-Cf-Id
	Fastly-Client Fastly-Ff Fastly-Orig-Accept-Encoding Fastly-Ssl X-Timer X-Varnish
	Sentry-Trace Traceparent Tracestate X-Amzn-Trace-Id X-Cloud-Trace-Context`), AddressHeaders...)

var harmlessPrefixes = []string{"Sec-Fetch-", "Sec-Ch-", "Cloudfront-Is-"}

// MayBeLogin reports whether an app may identify a user by a request header. name is in the spelling of net/http.
func MayBeLogin(name string) bool {
	hasPrefix := func(prefix string) bool { return strings.HasPrefix(name, prefix) }
	return !slices.Contains(harmless, name) && !slices.ContainsFunc(harmlessPrefixes, hasPrefix)
}
