package web

import (
	"net/http"
	"net/url"
	"path"
	"strings"
)

// path returns the path as the client has sent it.
func (x *inbound) path() string {
	if target := x.request.RequestURI; strings.HasPrefix(target, "/") {
		return withoutQuery(target)
	}
	return x.request.URL.EscapedPath()
}

// withoutQuery cuts the query and the fragment off a URL. They often hold secrets.
func withoutQuery(url string) string {
	url, _, _ = strings.Cut(url, "?")
	url, _, _ = strings.Cut(url, "#")
	return url
}

// asksForHome reports whether the request is the one that the POP sends by itself to check an app.
func (x *inbound) asksForHome() bool {
	r := x.request
	return r.RequestURI == "/" && r.Method == http.MethodGet && r.ContentLength == 0
}

// redirectsToSlash reports whether a response adds a slash to the path of a rewrite, which the visitor does not know.
func (x *inbound) redirectsToSlash(res *http.Response) bool {
	return x.rules.Rewrite != "" && withoutQuery(res.Header.Get("Location")) == "./"+path.Base(x.rules.Rewrite)+"/"
}

func (x *inbound) slashRedirect() *http.Response {
	to := url.URL{Path: "./" + path.Base(x.request.URL.Path) + "/", RawQuery: x.request.URL.RawQuery}
	return &http.Response{StatusCode: http.StatusMovedPermanently, Header: http.Header{"Location": {to.String()}}, Body: http.NoBody}
}

// withStrippedPrefix returns a path of the backend as the client must ask for it. Some apps add the prefix themselves.
func (x *inbound) withStrippedPrefix(path string) string {
	if x.rules.Rewrite != "" {
		return x.withoutRewrite(path)
	}
	if !x.rules.Strip || strings.HasPrefix(withoutQuery(path)+"/", x.rules.Prefix+"/") {
		return path
	}
	return x.rules.Prefix + path
}

// withoutRewrite puts the route's path back if a path of the backend lies below that of its rewrite.
func (x *inbound) withoutRewrite(path string) string {
	prefix := strings.TrimSuffix(x.rules.Rewrite, "/")
	if !strings.HasPrefix(withoutQuery(path)+"/", prefix+"/") {
		return path
	}
	return "/" + strings.TrimPrefix(x.rules.Prefix+path[len(prefix):], "/")
}
