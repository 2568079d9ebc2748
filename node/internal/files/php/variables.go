package php

import (
	"cmp"
	"net/http"
	"net/url"
	"strconv"
	"strings"

	"github.com/edgeproxy/edgeproxy/node/internal/files/fastcgi"
	"github.com/edgeproxy/edgeproxy/node/internal/files/fileserver"
	"github.com/edgeproxy/edgeproxy/proxy/httpmsg"
)

const prefixHeader = "X-Forwarded-Prefix"

// variables returns the $_SERVER of a request. A prefix that a route has stripped returns in its paths.
func variables(r *http.Request, script *fileserver.Script) []fastcgi.Variable {
	all := make([]fastcgi.Variable, 0, 20+len(r.Header))
	add := func(name, value string) { all = append(all, fastcgi.Variable{Name: name, Value: value}) }
	add("GATEWAY_INTERFACE", "CGI/1.1")
	add("SERVER_PROTOCOL", "HTTP/1.1")
	add("SERVER_SOFTWARE", "edgeproxy (like nginx)") // otherwise WordPress puts /index.php into its permalinks
	add("REDIRECT_STATUS", "200")

	prefix := r.Header.Get(prefixHeader)
	plainPrefix, _ := url.PathUnescape(prefix) // the path of a route is valid
	add("DOCUMENT_ROOT", script.Root)
	add("SCRIPT_FILENAME", script.File)
	add("SCRIPT_NAME", plainPrefix+script.Name)
	if script.PathInfo != "" {
		add("PATH_INFO", script.PathInfo)
	}
	add("REQUEST_METHOD", r.Method)
	add("REQUEST_URI", prefix+r.RequestURI)
	add("QUERY_STRING", r.URL.RawQuery)
	add("CONTENT_TYPE", r.Header.Get("Content-Type"))
	add("CONTENT_LENGTH", strconv.FormatInt(r.ContentLength, 10))

	host, scheme, port := url.URL{Host: r.Host}, "http", "80"
	if r.Header.Get("X-Forwarded-Proto") == "https" {
		scheme, port = "https", "443"
		add("HTTPS", "on")
	}
	add("REQUEST_SCHEME", scheme)
	add("HTTP_HOST", r.Host)
	add("SERVER_NAME", host.Hostname())
	add("SERVER_PORT", cmp.Or(host.Port(), port))
	add("REMOTE_ADDR", cmp.Or(r.Header.Get("X-Real-Ip"), "0.0.0.0")) // apps trust 127.0.0.1

	for name, values := range r.Header {
		if name == "Cookie" {
			add("HTTP_COOKIE", strings.Join(values, "; "))
		} else if isPassed(name) {
			add("HTTP_"+strings.ToUpper(strings.ReplaceAll(name, "-", "_")), strings.Join(values, ", "))
		}
	}
	return all
}

// isPassed reports whether PHP gets a header. It would take X_User and X.User for X-User, and Proxy for its own setting.
// HTTP/2 can carry a Host beside the name that routes and the cache have seen. A POP adds Expect to long uploads.
func isPassed(name string) bool {
	switch name {
	case "Proxy", "Host", "Expect", prefixHeader, httpmsg.FileClosed, httpmsg.FileFront, httpmsg.FileOpened, httpmsg.FileRestricted:
		return false
	}
	return !strings.ContainsAny(name, "_. [")
}
