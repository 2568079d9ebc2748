package mesh

import (
	"slices"

	"github.com/edgeproxy/edgeproxy/mesh/schema"
)

// parsedService is the result of an app's row in services and of its options, all of which are valid.
// Later snapshots reuse it while these rows stay the same.
type parsedService struct {
	rows    [][]any
	service Service
}

// serviceParser lets a snapshot parse only the services whose rows have changed.
type serviceParser struct {
	routes  *routeParser
	reused  map[string]*parsedService // by app; the snapshot skips their rows
	pending map[string][][]any        // the rows of the other apps, unless one of them is invalid
}

// newServiceParser returns a parser that reuses the services of an earlier state, which may be nil.
func newServiceParser(rows Rows, earlier *serviceState) *serviceParser {
	var known map[string]*parsedService
	if earlier != nil {
		known = earlier.parsed
	}
	p := &serviceParser{
		routes:  newRouteParser(),
		reused:  make(map[string]*parsedService, len(rows.Services)),
		pending: make(map[string][][]any, len(rows.Services)),
	}
	for _, row := range rows.Services {
		app := keyText(row)
		p.pending[app] = append(p.pending[app], row)
	}
	for _, row := range rows.NamedOptions {
		if table, app, _ := schema.CutOptionID(keyText(row)); table == services.Name {
			p.pending[app] = append(p.pending[app], row)
		}
	}
	for app, own := range p.pending {
		if old := known[app]; old != nil && slices.EqualFunc(old.rows, own, isSameRow) {
			p.reused[app] = old
			delete(p.pending, app)
		}
	}
	return p
}

// keyText returns the primary key of a row as text, also if it is stored as a blob.
func keyText(row []any) (key string) {
	if len(row) > 0 {
		key, _ = parseText(row[0])
	}
	return key
}

// isSameRow reports whether two rows have the same values. A blob counts as different, unless both are one slice.
func isSameRow(a, b []any) bool {
	return SameSlice(a, b) || slices.EqualFunc(a, b, func(x, y any) bool {
		_, isBlob := x.([]byte)
		return !isBlob && x == y
	})
}

// remember adds the services that were parsed without a problem to p.reused. Call it when their own row and options
// are applied, and nothing else.
func (p *serviceParser) remember(s *Snapshot) {
	for app, rows := range p.pending {
		if service, ok := s.findService(app); ok {
			p.reused[app] = &parsedService{rows, *service}
		}
	}
}
