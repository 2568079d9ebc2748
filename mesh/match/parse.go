package match

import (
	"errors"
	"fmt"
	"net/textproto"
	"regexp"
	"strings"
)

// Limits of the rules of a service. docs/reference/limits.md states them.
const (
	MaxRules = 16

	maxApp   = 255 // bytes
	maxName  = 128
	maxValue = 256
)

const examples = `'next if header X-Canary=1', 'next if cookie beta=yes' or 'next if method POST'`

var (
	rulePattern  = regexp.MustCompile(`^(\S.*?)\s+if\s+(header|cookie|method)\s+([^=]+)(=.*)?$`)
	tokenPattern = regexp.MustCompile("^[A-Za-z0-9!#$%&*+.^_`|~-]+$") // of RFC 9110, without the quote
	valuePattern = regexp.MustCompile(`^[^\x00-\x20\x7f"',;=\pZ\p{Pi}\p{Pf}\x{fffd}]+$`)

	// ownPattern matches the headers that a POP sets or removes. An operator would take a client's value for the POP's.
	ownPattern = regexp.MustCompile(`(?i)^(x.forwarded(\W|_|$)|edgeproxy[\W_]|(forwarded|x.real.ip|x.request.id|fly.replay.src|proxy|transfer.encoding)$)`)
)

// Parse reads rules that are separated by commas, such as "next if header X-Canary=1,next if cookie beta".
func Parse(text string) (all Rules, err error) {
	if strings.TrimSpace(text) == "" {
		return nil, nil
	}
	if n := strings.Count(text, ",") + 1; n > MaxRules {
		return nil, fmt.Errorf("the list has %d rules, at most %d are allowed", n, MaxRules)
	}
	for item := range strings.SplitSeq(text, ",") {
		item = strings.TrimSpace(item)
		r, err := parseRule(item)
		if err != nil {
			return nil, fmt.Errorf("%.80q is invalid: %w; rules look like %s", item, err, examples)
		}
		all = append(all, r)
	}
	return all, nil
}

func parseRule(text string) (Rule, error) {
	found := rulePattern.FindStringSubmatch(text)
	if found == nil {
		return Rule{}, errors.New(`want an app, "if", and then header, cookie or method; a comma begins the next rule`)
	}
	value, hasValue := strings.CutPrefix(found[4], "=")
	r := Rule{App: found[1], Kind: Kind(found[2]), Name: found[3], Value: value}
	if err := r.check(hasValue); err != nil {
		return Rule{}, err
	}
	switch r.Kind {
	case Header:
		r.Name = textproto.CanonicalMIMEHeaderKey(r.Name)
	case Method:
		r.Name = strings.ToUpper(r.Name)
	}
	r.Text = fmt.Sprintf("%s if %s %s%s", r.App, r.Kind, r.Name, found[4])
	return r, nil
}

func (r Rule) check(hasValue bool) error {
	switch {
	case len(r.App) > maxApp, len(r.Name) > maxName, len(r.Value) > maxValue:
		return fmt.Errorf("an app has at most %d bytes, a name %d, and a value %d", maxApp, maxName, maxValue)
	case strings.Contains(r.Name+r.Value, " and "):
		return errors.New("a rule has only one condition")
	case !tokenPattern.MatchString(r.Name):
		return fmt.Errorf("want the name of one %s, without blanks, colons or quotes", r.Kind)
	case hasValue && r.Kind == Method:
		return errors.New("a method has no value")
	case hasValue && !valuePattern.MatchString(r.Value):
		return errors.New(`want a value without blanks, semicolons, quotes or "=", or no "=" for any value`)
	case r.Kind == Header && hasValue && strings.EqualFold(r.Name, "Cookie"):
		return errors.New(`for a cookie, write "cookie" in the place of "header Cookie="`)
	case r.Kind == Header && strings.EqualFold(r.Name, "Host"):
		return errors.New("a route chooses by the host, as in \"route set SITE HOST/ --to APP\"")
	case r.Kind == Header && ownPattern.MatchString(r.Name):
		return errors.New("the POP sets or removes that header, so name one that clients send")
	}
	return nil
}

// CheckNoOperator returns an error if the rule's name has an operator of another proxy, as "legacy!=yes" has. HTTP
// allows such a name, so Parse accepts it.
func (r Rule) CheckNoOperator() error {
	endsInOperator := r.Value != "" && strings.ContainsAny(r.Name[len(r.Name)-1:], "!~^$*|")
	if !endsInOperator && !strings.HasPrefix(r.Name, "!") {
		return nil
	}
	return fmt.Errorf(`%.80q would wait for a %s named %q: rules have no negation and no patterns, and "=" compares the whole value; `+
		`name the requests that the app should get, as in %s`, r.Text, r.Kind, r.Name, examples)
}

// maxLines limits the headers of a request that an operator describes.
const maxLines = 32

// ParseRequest reads the description of a request: a method, and lines such as "X-Canary: 1". The method is GET if
// there are only lines, and "" if there is nothing. The errors omit the values, which may be secret.
func ParseRequest(method string, lines []string) (_ string, header map[string][]string, _ error) {
	if method == "" && len(lines) > 0 {
		method = "GET"
	}
	if method != "" && (len(method) > maxName || !tokenPattern.MatchString(method)) {
		return "", nil, fmt.Errorf("%.32q is not a method, such as POST", method)
	}
	if len(lines) > maxLines {
		return "", nil, fmt.Errorf("the request has %d headers, at most %d are allowed", len(lines), maxLines)
	}
	header = map[string][]string{}
	for _, line := range lines {
		name, value, hasColon := strings.Cut(line, ":")
		if !hasColon || !tokenPattern.MatchString(name) {
			return "", nil, errors.New("write a header with a colon, as in 'X-Canary: 1' or 'Cookie: beta=yes'")
		}
		textproto.MIMEHeader(header).Add(name, strings.TrimSpace(value))
	}
	return strings.ToUpper(method), header, nil
}
