package httproute

import (
	"cmp"
	"errors"
	"fmt"
	"strings"
)

// parseRewrite reads the value of rewrite, which it escapes.
func parseRewrite(text string) (string, error) {
	path, isPath := strings.CutPrefix(text, "/")
	if !isPath || strings.ContainsAny(text, "${}*?#") {
		return "", fmt.Errorf("%.64q must begin with / and have no query or placeholders, such as /api/v1; the POP adds the rest of the request's path", text)
	}
	escaped, err := escapePath(path)
	if len(escaped) > maxPattern || strings.Contains(escaped, "$") {
		err = fmt.Errorf("it has a $, or is longer than %d bytes", maxPattern)
	}
	if err != nil {
		return "", fmt.Errorf("%.64q is not a valid path: %w", text, err)
	}
	return escaped, nil
}

// settleRewrite leaves a changed route only one of strip and rewrite: the given one. A rewrite to / becomes strip,
// which means the same.
func (r Route) settleRewrite(given map[string][]string) error {
	newStrip := len(given["strip"]) > 0 && r.Value("strip") != ""
	switch rewrite := r.Value("rewrite"); {
	case rewrite == "":
	case rewrite == "/", newStrip && len(given["rewrite"]) == 0:
		r.Settings["strip"] = []string{"on"}
		delete(r.Settings, "rewrite")
	case newStrip:
		return errors.New("rewrite: it replaces the route's path, so leave out strip")
	case r.Value("if_missing") != "":
		return errors.New("rewrite: does not go with if_missing; remove one of the two with ''")
	default:
		delete(r.Settings, "strip")
	}
	return nil
}

// preferRewrite removes the settings of a merged route that do not go with its rewrite, and returns a note for each.
func (r Route) preferRewrite() (notes []string) {
	for _, name := range []string{"strip", "if_missing"} {
		if r.Value("rewrite") != "" && r.Value(name) != "" {
			delete(r.Settings, name)
			notes = append(notes, fmt.Sprintf("route %s has rewrite, not %s", r.Pattern, name))
		}
	}
	return notes
}

// NewPrefix returns the path that the app gets in place of the route's own, or "" if that stays.
func (r Route) NewPrefix() string {
	if r.Value("strip") != "" {
		return "/"
	}
	return r.Value("rewrite")
}

// AppPath returns the escaped path that the app gets if Strip is set.
func (d *Decision) AppPath() string {
	if d.Rest == "" {
		return cmp.Or(d.Rewrite, "/")
	}
	return strings.TrimSuffix(d.Rewrite, "/") + d.Rest
}
