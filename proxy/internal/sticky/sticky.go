// Package sticky has the format of the cookie that keeps a browser at its backend (sticky sessions).
//
// Name and value are hashes without a key, so all POPs agree and share nothing. They must be the same in all
// later versions. A forged cookie can only choose among the backends that serve the client anyway.
package sticky

import (
	"crypto/sha256"
	"encoding/hex"
	"slices"
	"strings"
)

const (
	prefix     = "edgeproxy-"
	nameDigits = 8
)

// Session says how an HTTP request is bound to a backend.
type Session struct {
	Waits    bool   // it waits if that backend is full
	ByCookie bool   // its service has mesh.Service.AffinityCookie
	Token    string // the value of that cookie, or ""
}

// Name returns the name of a service's cookie. Each target of a site has its own.
func Name(service string) string { return prefix + Token(service, "")[:nameDigits] }

// Token returns the value of the cookie that leads to a backend.
func Token(service, backend string) string {
	sum := sha256.Sum256([]byte(service + "\x00" + backend))
	return hex.EncodeToString(sum[:8])
}

// SetCookie returns the value of the header Set-Cookie. The cookie lasts until the browser closes.
func SetCookie(name, token string, isHTTPS bool) string {
	line := name + "=" + token + "; Path=/; HttpOnly"
	if isHTTPS {
		line += "; Secure; SameSite=None" // a payment or a login returns by a POST from another site
	}
	return line
}

// IsOwn reports whether a text that begins with NAME=VALUE is a cookie of this package.
func IsOwn(cookie string) bool {
	name, _, _ := strings.Cut(cookie, "=")
	digits, hasPrefix := strings.CutPrefix(name, prefix)
	return hasPrefix && len(digits) == nameDigits && strings.Trim(digits, "0123456789abcdef") == ""
}

// Cookies are this package's cookies in a request, each as NAME=VALUE.
type Cookies []string

// Token returns the value of a cookie, or "".
func (c Cookies) Token(name string) string {
	for _, cookie := range c {
		if key, token, _ := strings.Cut(cookie, "="); key == name {
			return token
		}
	}
	return ""
}

// Split divides the lines of the header Cookie into this package's cookies and the lines without them.
// The other cookies keep their bytes.
func Split(lines []string) (own Cookies, rest []string) {
	if !slices.ContainsFunc(lines, func(line string) bool { return strings.Contains(line, prefix) }) {
		return nil, lines
	}
	for _, line := range lines {
		var others []string
		for cookie := range strings.SplitSeq(line, ";") {
			if trimmed := strings.TrimSpace(cookie); IsOwn(trimmed) {
				own = append(own, trimmed)
			} else {
				others = append(others, cookie)
			}
		}
		if line = strings.TrimLeft(strings.Join(others, ";"), " "); line != "" {
			rest = append(rest, line)
		}
	}
	return own, rest
}
