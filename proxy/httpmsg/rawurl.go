package httpmsg

import (
	"cmp"
	"net/url"
	"regexp"
	"strings"
)

// This file returns the path and the query of a request as its client has sent them.
//
//	location := "https://" + host + httpmsg.RawTarget(r.URL)
//
// URL.RequestURI decodes a path with an unusual character and encodes it again, which turns %2F into a slash.

// RawTarget returns the path and the query of a URL that net/http has parsed.
func RawTarget(u *url.URL) string {
	path := u.RawPath // set if the usual encoding differs
	if path == "" {
		path = cmp.Or(u.EscapedPath(), "/")
	}
	if u.RawQuery != "" || u.ForceQuery {
		return path + "?" + u.RawQuery
	}
	return path
}

// plainChars are the unreserved characters of RFC 3986, 2.3, without the tilde. The encoders of Java and PHP escape
// that, so signed URLs have %7E.
const plainChars = "ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789-._"

var escapePattern = regexp.MustCompile(`%[[:xdigit:]]{2}`)

// DecodeNeedless decodes the escapes of ASCII letters, digits and "-._" in the path of a RawTarget, so /%61dmin becomes /admin.
// Other escapes stay, and so does the query.
func DecodeNeedless(target string) string {
	path, _, _ := strings.Cut(target, "?")
	if !strings.Contains(path, "%") {
		return target
	}
	decode := func(escape string) string {
		if char, _ := url.PathUnescape(escape); strings.Contains(plainChars, char) {
			return char
		}
		return escape
	}
	return escapePattern.ReplaceAllStringFunc(path, decode) + target[len(path):]
}
