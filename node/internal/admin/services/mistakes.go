package services

import (
	"fmt"
	"regexp"
	"slices"
	"strings"

	"github.com/edgeproxy/edgeproxy/api"
	"github.com/edgeproxy/edgeproxy/crdt/sqlite"
	"github.com/edgeproxy/edgeproxy/internal/force"
	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/mesh/httproute"
	"github.com/edgeproxy/edgeproxy/mesh/schema"
)

// fileName matches one word that is a path, a URL or the name of a page.
var fileName = regexp.MustCompile(`(?i)^([^\s<]+\.([sx]?html?|http|txt|php)|(@|[.~]*/|\w+://)[^\s<]+)$`)

func (s Services) hasBackends(app string) bool {
	return s.Router.Snapshot().Backends.HasApp(app)
}

// CheckMistaken returns an error if a patch has a file's name for a page, an address for an app, or a rule with an
// operator. It accepts the values that the service has already, and any app that has backends.
func CheckMistaken(old *mesh.Service, set api.ServicePatch, hasBackends func(app string) bool, forced force.Flag) error {
	for _, mistake := range mistakesOf(old, set, hasBackends) {
		if err := forced.Lift(mistake); err != nil {
			return err
		}
	}
	return nil
}

func mistakesOf(old *mesh.Service, set api.ServicePatch, hasBackends func(app string) bool) (all []error) {
	given, s := schema.Given(set), mesh.Service{App: old.App}
	for _, key := range []string{"error_page", "send_to", "fallback", "match"} {
		_ = mesh.Tables.Get(sqlite.Services.Name).Option(key).Field.Read(&s, given[key]) // the caller reports invalid values
		for _, app := range s.ServingApps() {
			err := httproute.CheckNoAddress(app)
			isNew := app != old.App && !slices.Contains(old.ServingApps(), app)
			if err != nil && isNew && !hasBackends(app) {
				all = append(all, &mesh.FieldError{Field: key, Message: err.Error()})
			}
		}
	}
	for _, rule := range s.Match {
		if err := rule.CheckNoOperator(); err != nil && !slices.Contains(old.Match, rule) {
			all = append(all, &mesh.FieldError{Field: "match", Message: err.Error()})
		}
	}
	if name := strings.TrimSpace(s.ErrorPage); s.ErrorPage != old.ErrorPage && fileName.MatchString(name) {
		all = append(all, &mesh.FieldError{Field: "error_page", Message: fmt.Sprintf("visitors would read the name %.64q; give the HTML itself, "+
			`as in error_page: "<h1>Back soon</h1>", or indented below "error_page: |"`, name)})
	}
	return all
}
