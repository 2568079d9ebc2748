package affinity

import (
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"slices"
	"strings"
	"time"
)

// This file has the format of the cookie that keeps a browser at its backend (sticky sessions).
//
// Name and value are hashes without a key, so all POPs agree and share nothing. They must be the same in all
// later versions. A forged cookie can only choose among the backends that serve the client anyway.

const (
	prefix     = "edgeproxy-"
	nameDigits = 8
	tokenBytes = 8
)

// LostCookieTTL is for how long a client can return to a backend that it has lost.
const LostCookieTTL = time.Hour

// Session says how an HTTP request is bound to a backend.
type Session struct {
	Waits    bool   // it waits if that backend is full
	ByCookie bool   // its service has mesh.Service.AffinityCookie
	Token    string // the value of that cookie, or ""

	Waited time.Duration // set by package search: since the request first looked for a backend
}

// CookieName returns the name of a service's cookie. Each target of a site has its own.
func CookieName(service string) string { return prefix + CookieToken(service, "")[:nameDigits] }

// LostCookieName returns the name of the cookie for the backend that a browser has lost.
func LostCookieName(service string) string { return CookieName(service + "\x00lost") }

// CookieToken returns the value of the cookie that leads to a backend.
func CookieToken(service, backend string) string {
	digits := tokenDigits(service, backend)
	return string(digits[:])
}

// LeadsTo reports whether a token is that of a backend. Unlike CookieToken, it does not allocate for names of a usual length.
func LeadsTo(token, service, backend string) bool {
	digits := tokenDigits(service, backend)
	return token == string(digits[:])
}

func tokenDigits(service, backend string) (digits [2 * tokenBytes]byte) {
	names := append(make([]byte, 0, 256), service...)
	sum := sha256.Sum256(append(append(names, 0), backend...))
	hex.Encode(digits[:], sum[:tokenBytes])
	return digits
}

// IsCookieToken reports whether a text has the form of a token.
func IsCookieToken(text string) bool { return isHex(text, 2*tokenBytes) }

func isHex(text string, digits int) bool {
	return len(text) == digits && strings.Trim(text, "0123456789abcdef") == ""
}

// SetCookie returns the value of the header Set-Cookie. The cookie lasts until the browser closes.
func SetCookie(name, token string, isHTTPS bool) string {
	line := name + "=" + token + "; Path=/; HttpOnly"
	if isHTTPS {
		line += "; Secure; SameSite=None" // a payment or a login returns by a POST from another site
	}
	return line
}

// SetLostCookie is SetCookie for a cookie that lasts for LostCookieTTL. An empty token deletes it.
func SetLostCookie(name, token string, isHTTPS bool) string {
	if token == "" {
		return SetCookie(name, "", isHTTPS) + "; Max-Age=0"
	}
	return fmt.Sprintf("%s; Max-Age=%d", SetCookie(name, token, isHTTPS), LostCookieTTL/time.Second)
}

// IsOwnCookie reports whether a text that begins with NAME=VALUE is a cookie of this package.
func IsOwnCookie(cookie string) bool {
	name, _, _ := strings.Cut(cookie, "=")
	digits, hasPrefix := strings.CutPrefix(name, prefix)
	return hasPrefix && isHex(digits, nameDigits)
}

// Cookies are this package's cookies in a request, each as NAME=VALUE, with semicolons between them.
type Cookies string

// CookieToken returns the value of a cookie, or "".
func (c Cookies) Token(name string) string {
	for cookie := range strings.SplitSeq(string(c), ";") {
		if key, token, _ := strings.Cut(cookie, "="); key == name {
			return token
		}
	}
	return ""
}

// SplitCookies divides the lines of the header Cookie into this package's cookies and the lines without them.
// The other cookies keep their bytes. If it finds a cookie, it overwrites lines, which saves each request of a session an allocation.
func SplitCookies(lines []string) (own Cookies, rest []string) {
	if !slices.ContainsFunc(lines, func(line string) bool { return strings.Contains(line, prefix) }) {
		return "", lines
	}
	found, rest := make([]string, 0, 4), lines[:0]
	for _, line := range lines {
		others := make([]string, 0, 32) // on the stack, like found
		foundBefore := len(found)
		for cookie := range strings.SplitSeq(line, ";") {
			if trimmed := strings.TrimSpace(cookie); IsOwnCookie(trimmed) {
				found = append(found, trimmed)
			} else {
				others = append(others, cookie)
			}
		}
		if len(found) == foundBefore {
			rest = append(rest, line)
		} else if remainder := strings.TrimLeft(strings.Join(others, ";"), " "); remainder != "" {
			rest = append(rest, remainder)
		}
	}
	return Cookies(strings.Join(found, ";")), rest
}
