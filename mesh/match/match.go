// Package match has the rules by which a request chooses one of the apps in its service's --to.
//
//	rules, err := match.Parse("next if header X-Canary=1,next if cookie beta=yes")
//	rule := rules.Find(method, header, ignores) // the first one that the request meets
//
// A client chooses its headers, cookies and method. So a rule only selects an app, and never admits or refuses a request.
// Package dispatch says where a rule may lead, and package route picks the backend.
package match

import (
	"slices"
	"strings"
)

// Kind is the part of a request that a rule reads.
type Kind string

const (
	Header Kind = "header"
	Cookie Kind = "cookie"
	Method Kind = "method"
)

// Rule sends the requests that meet its condition to App.
type Rule struct {
	App   string
	Kind  Kind
	Name  string // of the header as net/http spells it, of the cookie, or the method
	Value string // "": any value
	Text  string // the whole rule, as Parse reads it
}

// Rules are those of a service, in their order.
type Rules []Rule

// Texts returns the text of each rule.
func (all Rules) Texts() (texts []string) {
	for _, r := range all {
		texts = append(texts, r.Text)
	}
	return texts
}

// String returns the rules in the syntax of Parse.
func (all Rules) String() string { return strings.Join(all.Texts(), ",") }

// Names reports whether a rule leads to the app.
func (all Rules) Names(app string) bool {
	return slices.ContainsFunc(all, func(r Rule) bool { return r.App == app })
}

// Headers returns the names of the request headers on which the choice depends, each once.
func (all Rules) Headers() (names []string) {
	for _, r := range all {
		name := r.Name
		if r.Kind == Cookie {
			name = "Cookie"
		}
		if r.Kind != Method && !slices.Contains(names, name) {
			names = append(names, name)
		}
	}
	return names
}

// Find returns the first rule that a request meets, or nil. It skips the rules for a header that ignores reports.
func (all Rules) Find(method string, header map[string][]string, ignores func(header string) bool) *Rule {
	for i := range all {
		if r := &all[i]; r.isMet(method, header) && (r.Kind != Header || !ignores(r.Name)) {
			return r
		}
	}
	return nil
}

func (r *Rule) isMet(method string, header map[string][]string) bool {
	switch r.Kind {
	case Method:
		return method == r.Name
	case Cookie:
		return slices.ContainsFunc(header["Cookie"], r.isInCookies)
	}
	return slices.ContainsFunc(header[r.Name], r.isInList)
}

// isInList reports whether an item of a header's line is the rule's value, in any case and with any parameters.
func (r *Rule) isInList(line string) bool {
	for item := range strings.SplitSeq(line, ",") {
		value, _, _ := strings.Cut(item, ";")
		if r.Value == "" || strings.EqualFold(strings.TrimSpace(value), r.Value) {
			return true
		}
	}
	return false
}

// isInCookies reports whether a line of the header Cookie has the rule's cookie.
func (r *Rule) isInCookies(line string) bool {
	if !strings.Contains(line, r.Name) { // much quicker, and true of most requests
		return false
	}
	for cookie := range strings.SplitSeq(line, ";") {
		name, value, _ := strings.Cut(strings.TrimSpace(cookie), "=")
		if name == r.Name && (r.Value == "" || strings.Trim(value, `"`) == r.Value) {
			return true
		}
	}
	return false
}
