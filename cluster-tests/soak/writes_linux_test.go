//go:build slow

package soak

import (
	"context"
	"fmt"
	"math/rand/v2"
	"net/http"
	"strings"
	"time"

	"github.com/edgeproxy/edgeproxy/api"
	"github.com/edgeproxy/edgeproxy/cluster-tests/internal/harness"
)

// newValue is what the operator sets a row's weight and soft limit to.
const newValue = 7

// row is a backend that the operator has added, and that gets no clients. Each column is written once, so no write hides
// the loss of another. The fields say which writes were acknowledged. The others may have happened or not.
type row struct {
	id                 string
	hasWeight, hasSoft bool
	mayBeGone, isGone  bool
	isReported         bool // a check has found a loss, which later checks do not count again
}

// addRow adds a row at a POP. It returns nil unless the POP has acknowledged that.
func (s *soak) addRow(p *pop) *row {
	r := &row{id: fmt.Sprintf("row-%x", rand.Uint64())}
	port := 10000 + s.journal.total(lostWrites.total)
	body := fmt.Sprintf(`{"id":%q,"app":"stock","region":"eu","addr":"%s:%d","healthy":false,"health_check":"off"}`, r.id, s.network.Host, port)
	if !s.writeByAPI(p, http.MethodPost, "backends", body) {
		return nil
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.rows = append(s.rows, r)
	return r
}

// writeRow adds a row, changes it by the API and by SQL, and perhaps removes it. Each write goes to any POP.
func (s *soak) writeRow(ctx context.Context) {
	r := s.addRow(s.anyPOP())
	if r == nil {
		return
	}
	pause(ctx, rand.N(time.Second))
	r.hasWeight = s.writeByAPI(s.anyPOP(), http.MethodPatch, "backends/"+r.id, fmt.Sprintf(`{"weight":%d}`, newValue))
	r.hasSoft = s.setSoftLimitBySQL(r.id)
	if rand.IntN(2) == 0 {
		r.mayBeGone = true
		r.isGone = s.writeByAPI(s.anyPOP(), http.MethodDelete, "backends/"+r.id, "")
	}
}

// writeByAPI reports whether a POP has acknowledged the write.
func (s *soak) writeByAPI(p *pop, method, path, body string) bool {
	res, err := p.Request(method, "/api/v1/"+path, body)
	if err != nil || res.Code/100 != 2 {
		return false
	}
	s.journal.count(lostWrites.total)
	return true
}

// setSoftLimitBySQL reports whether sqlite3 has committed the write. The POP need not run, but its file must have the row.
func (s *soak) setSoftLimitBySQL(id string) bool {
	out, err := s.anyPOP().Query(fmt.Sprintf("UPDATE backends SET soft_limit=%d WHERE id='%s';\nSELECT changes()", newValue, id))
	if err != nil || strings.TrimSpace(out) != "1" {
		return false
	}
	s.journal.count(lostWrites.total)
	return true
}

// checkWrites waits until the POPs have equal rows, and notes each write that one of them lacks.
func (s *soak) checkWrites() {
	if err := harness.WaitFor(harness.WaitTimeout, func() error { return harness.CheckEqual(s.mesh.POPs...) }); err != nil {
		s.t.Errorf("the rows of the POPs differ: %v", err)
	}
	for _, p := range s.pops {
		listed := p.Backends(s.t)
		for _, r := range s.rows {
			if write := r.lostWrite(listed); write != "" && !r.isReported {
				r.isReported = true
				s.journal.add(finding{counter: lostWrites, subject: r.id, at: time.Now(), text: fmt.Sprintf("%s lacks %s of %s", p.name, write, r.id)})
			}
		}
	}
}

// lostWrite names an acknowledged write that a POP's list of backends lacks, or returns "".
func (r *row) lostWrite(listed map[string]api.Backend) string {
	b, exists := listed[r.id]
	switch {
	case !exists && r.mayBeGone:
		return ""
	case !exists:
		return "the insert"
	case r.isGone:
		return "the removal"
	case r.hasWeight && b.Weight != newValue:
		return "the weight"
	case r.hasSoft && b.SoftLimit != newValue:
		return "the soft limit"
	}
	return ""
}
