package services

import (
	"fmt"
	"slices"
	"strings"

	"github.com/edgeproxy/edgeproxy/api"
	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/mesh/dispatch"
	"github.com/edgeproxy/edgeproxy/mesh/schema"
)

// inherits reports whether a service gets its HTTP options from the sites whose routes lead to it.
func inherits(s *mesh.Service) bool { return s.Routed && s.HTTP == "" }

// optionValues returns the values of a patch for tables.PutOptions. If the service inherits, a switch that is off becomes 0,
// which is stored. False deletes its row.
func optionValues(service *mesh.Service, set api.ServicePatch) (map[string]any, error) {
	values := schema.Given(set)
	for _, key := range dispatch.Switches {
		if values[key] == false && inherits(service) {
			values[key] = int64(0)
		}
	}
	for key := range strings.FieldsFuncSeq(set.Unset, func(r rune) bool { return r == ',' }) {
		if !slices.Contains(dispatch.Switches, key) {
			return nil, &mesh.FieldError{Field: "unset", Message: fmt.Sprintf("%.64q is not one of %s", key, strings.Join(dispatch.Switches, ", "))}
		}
		values[key] = false
	}
	return values, nil
}
