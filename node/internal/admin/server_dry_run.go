package admin

import (
	"bytes"
	"encoding/json"
	"io"
	"net/http"
	"net/url"
	"regexp"
	"strconv"
	"strings"

	"github.com/edgeproxy/edgeproxy/mesh"
)

var (
	dryRunName = regexp.MustCompile(`(?i)^dry[-_]?run$`)
	// dryRunInInvalidJSON matches what a shell leaves of an object without its quotes. DELETE would ignore it.
	dryRunInInvalidJSON = regexp.MustCompile(`(?is)\{.*dry[-_]?run\W*:`)
)

// refuseDryRun returns a handler that passes a request to next, unless its URL or its body asks for a dry run.
func (s *Server) refuseDryRun(next http.HandlerFunc) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		body, err := readBody(w, r, maxBody)
		if asksForDryRun(r.URL.RawQuery) || asksForDryRun(string(body)) {
			err = &mesh.FieldError{Field: "dry_run", Message: "this request has no dry run, so nothing was changed; to preview a change of rows, use POST /api/v1/apply?dry_run=true"}
		}
		if err != nil {
			s.respond(w, 0, nil, err)
			return
		}
		r.Body = io.NopCloser(bytes.NewReader(body))
		next(w, r)
	}
}

// asksForDryRun reports whether a JSON object or a URL's query has dry_run with any value but false.
func asksForDryRun(text string) bool {
	var fields map[string]json.RawMessage
	if json.Unmarshal([]byte(text), &fields) == nil {
		for name, value := range fields {
			if dryRunName.MatchString(name) && !isFalse(string(value)) {
				return true
			}
		}
		return false
	}
	// url.ParseQuery would skip a pair with a semicolon or an invalid value.
	for pair := range strings.SplitSeq(strings.ReplaceAll(text, ";", "&"), "&") {
		name, value, _ := strings.Cut(pair, "=")
		if name, _ = url.QueryUnescape(name); dryRunName.MatchString(name) && !isFalse(value) {
			return true
		}
	}
	return dryRunInInvalidJSON.MatchString(text)
}

func isFalse(value string) bool {
	on, err := strconv.ParseBool(value)
	return err == nil && !on
}
