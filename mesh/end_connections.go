package mesh

import (
	"slices"
	"strings"

	"github.com/edgeproxy/edgeproxy/mesh/schema"
)

var serviceOptions = &schema.Table{Name: "service_options", Extends: "services", Sparse: true, Help: "One more column of a service.", Columns: []schema.Column{
	unreadKey("app", "name of the app"),
	{Name: "end_connections", Flag: "end-connections", Help: "`cases` in which open connections to a backend are closed, separated by commas: down, drained, fallback (a regular backend is up again)", Default: "they stay open",
		Field: field(endConnections, func(s *Service) *EndConnections { return &s.EndConnections })},
}}

var endConnections = convert(listOf(3, parseEndReason), "down, drained and fallback, separated by commas", func(words []string) (EndConnections, error) {
	return EndConnections{Down: slices.Contains(words, "down"), Drained: slices.Contains(words, "drained"), Fallback: slices.Contains(words, "fallback")}, nil
})

func parseEndReason(word string) (reason, problem string) {
	if reason = strings.ToLower(word); reason != "down" && reason != "drained" && reason != "fallback" {
		return "", "is not one of down, drained or fallback"
	}
	return reason, ""
}

// EndConnections determines when open connections to a backend are closed.
type EndConnections struct {
	Down     bool // when health checks or its agent report the backend as down, or its heartbeats stop
	Drained  bool // when an operator drains, disables or deletes the backend
	Fallback bool // when the backend belongs to the fallback, and another backend is up again
}

// String returns the value in the syntax of the column end_connections.
func (e EndConnections) String() string {
	var words []string
	if e.Down {
		words = append(words, "down")
	}
	if e.Drained {
		words = append(words, "drained")
	}
	if e.Fallback {
		words = append(words, "fallback")
	}
	return strings.Join(words, ",")
}
