// Package rawurl returns the path and the query of a request as its client has sent them.
//
//	location := "https://" + host + rawurl.Target(r.URL)
//
// URL.RequestURI decodes a path with an unusual character and encodes it again, which turns %2F into a slash.
package rawurl

import (
	"cmp"
	"net/url"
)

// Target returns the path and the query of a URL that net/http has parsed.
func Target(u *url.URL) string {
	path := u.RawPath // set if the usual encoding differs
	if path == "" {
		path = cmp.Or(u.EscapedPath(), "/")
	}
	if u.RawQuery != "" || u.ForceQuery {
		return path + "?" + u.RawQuery
	}
	return path
}
