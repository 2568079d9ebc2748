package retry

import (
	"cmp"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/edgeproxy/edgeproxy/internal/human"
)

const (
	maxMethod, maxPath = 16, 80 // bytes of an Example
	maxNamed           = 3      // kinds in the text of a Finding
)

// Example stands for a kind of request. A client has chosen its texts, and the path can hold a secret.
type Example struct{ Method, Path string }

func (e Example) String() string { return strings.TrimSpace(e.Method + " " + e.Path) }

func exampleOf(a Attempt) Example {
	clip := func(s string, n int) string { return strings.Clone(s[:min(len(s), n)]) }
	return Example{clip(a.Method, maxMethod), clip(a.Path, maxPath)}
}

// Finding is a backend whose failures the option hides.
type Finding struct {
	Backend      string
	Since        time.Time
	Kinds        []Example // that fail there and work elsewhere; sorted, and at least one
	SparesWrites bool      // all writes avoid it
	IsLasting    bool      // it has failed for more than a moment
}

// String describes the finding, as in "fails requests that …".
func (f Finding) String() string {
	text := "fails requests that another backend serves (" + human.List(f.Kinds, maxNamed) + "), so --retry sends those"
	if f.SparesWrites {
		text += " and all writes"
	}
	return text + " elsewhere"
}

// WithoutPaths returns the finding with only the methods of its kinds.
func (f Finding) WithoutPaths() Finding {
	var methods []Example
	for _, e := range f.Kinds {
		methods = append(methods, Example{Method: e.Method})
	}
	f.Kinds = slices.Compact(methods)
	return f
}

// Findings returns those of all services, sorted by backend. If services share a backend, a lasting finding wins.
func (ls *Ledgers) Findings(now time.Time) []Finding {
	byBackend := map[string]Finding{}
	for _, l := range ls.All() {
		for _, f := range l.findings(now) {
			if !byBackend[f.Backend].IsLasting {
				byBackend[f.Backend] = f
			}
		}
	}
	return slices.SortedFunc(maps.Values(byBackend), func(a, b Finding) int { return cmp.Compare(a.Backend, b.Backend) })
}

func (l *Ledger) findings(now time.Time) (all []Finding) {
	l.lock(now)
	defer l.mu.Unlock()
	for id, t := range l.troubles {
		f := Finding{Backend: id, Since: t.all.first, Kinds: t.avoidedKinds(l.kinds), SparesWrites: t.hasRescues()}
		f.IsLasting = f.Kinds != nil || t.isFailing() || t.failsOften()
		if f.Kinds == nil {
			f.Kinds = []Example{t.rescued}
		}
		if f.IsLasting || f.SparesWrites {
			all = append(all, f)
		}
	}
	return all
}

// avoidedKinds returns the kinds that keep failing at the backend. It omits those that fail everywhere.
func (t *trouble) avoidedKinds(served kinds) (all []Example) {
	for kind, s := range t.streaks {
		worksElsewhere := s.risk == proven || served[kind].servedAt.After(s.first) // a success here ends the streak
		if s.isLasting() && s.hasSeveral && worksElsewhere {
			all = append(all, s.example)
		}
	}
	slices.SortFunc(all, func(a, b Example) int { return cmp.Or(cmp.Compare(a.Method, b.Method), cmp.Compare(a.Path, b.Path)) })
	return slices.Compact(all)
}

// failsOften reports whether the backend needs many rescues, although successes keep ending its streaks.
func (t *trouble) failsOften() bool { return t.debt >= failingAfter*rescueDebt && t.all.isLasting() }
