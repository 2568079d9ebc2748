package config

import (
	"net/url"
	"regexp"
	"strings"
)

// hiddenText stands in the place of a secret.
const hiddenText = "(hidden)"

// hiders remove credentials from the settings that are not declared as secret.
var hiders = map[string]func(string) string{
	"acme_directory":    hideInURL,
	"acme_eab_key_id":   hideAll,
	"acme_dns_provider": hideInProvider,
	"health_check":      hideQuery,
	"join":              hideJoinToken,
}

// Text returns the value of a setting as Load has read it, or its default. Secrets, and the parts of other
// values that can be credentials, are "(hidden)". It returns "" for an unknown key.
func (c *Config) Text(key string) string {
	if o, ok := c.origins[key]; ok {
		return o.shown
	}
	s, _ := byFileKey(key)
	return s.Default
}

// show returns a value of s in one line, without secrets.
func (s Setting) show(r raw) string {
	text := strings.TrimSpace(r.text)
	switch {
	case s.shape == mapping:
		var entries []string
		for _, p := range r.pairs {
			entries = append(entries, p.key+"="+p.text)
		}
		return strings.Join(entries, " ")
	case s.secret:
		return hideAll(text)
	case hiders[s.Key] != nil:
		return hiders[s.Key](text)
	}
	return text
}

func hideAll(text string) string { return Secret(text).mask() }

// hideInURL leaves the scheme, the host and the usual path of an ACME directory. Another path can be an account's token.
func hideInURL(text string) string {
	u, err := url.Parse(text)
	if err != nil || u.Host == "" {
		return hideAll(text)
	}
	login, rest := "", u.Path
	if u.User != nil {
		login = hiddenText + "@"
	}
	if isUsual := rest == "" || rest == "/directory"; !isUsual || u.RawQuery != "" {
		rest = "/" + hiddenText
	}
	return u.Scheme + "://" + login + u.Host + rest
}

func hideInProvider(text string) string {
	if strings.EqualFold(text, "cloudflare") {
		return text
	}
	return hideInURL(text)
}

var queryPattern = regexp.MustCompile(`\?\S+`)

// hideQuery hides the query in the path of a health check.
func hideQuery(text string) string { return queryPattern.ReplaceAllString(text, "?"+hiddenText) }

var joinTokenPattern = regexp.MustCompile(`(?i)EPX\d+-[\w-]{43,}`)

// hideJoinToken hides a token for "edgeproxy join", which passes as a host name and contains the cluster key.
func hideJoinToken(text string) string { return joinTokenPattern.ReplaceAllString(text, hiddenText) }
