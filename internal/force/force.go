// Package force carries out the flag --force: it lifts refusals, and reports each one that it has lifted.
//
//	ctx = force.WithReport(ctx, printNote) // where a request or a command begins
//	flag := force.New(ctx, patch.Force)
//	err := flag.Lift(check()) // nil if the flag is set
//
// So a check also runs if the flag is set, and must have no side effect.
package force

import (
	"context"
	"regexp"
	"slices"
	"strings"
	"sync"
)

// maxNotes limits the notes of one command, because they travel as HTTP headers.
const maxNotes = 50

// Flag is the flag of one command. The zero value lifts nothing.
type Flag struct {
	isSet bool
	notes *notes // nil if they are not reported
}

// New returns the flag of a command that runs in ctx.
func New(ctx context.Context, isSet bool) Flag {
	n, _ := ctx.Value(notesKey{}).(*notes)
	return Flag{isSet, n}
}

// Lift returns the refusal, which may be nil. If the flag is set, it reports the refusal and returns nil.
func (f Flag) Lift(refusal error) error {
	if refusal == nil || !f.isSet {
		return refusal
	}
	if f.notes != nil {
		for _, cause := range causes(refusal) {
			f.notes.add("--force overrides this refusal: " + cause)
		}
	}
	return nil
}

// remedy matches the end of a refusal, from the clause that names the flag or introduces a list.
var remedy = regexp.MustCompile(`[;:] [^;:]*(--force.*|:$)`)

// causes returns the lines of a refusal without the advice to use the flag, and without a list of remedies.
func causes(refusal error) (all []string) {
	for line := range strings.SplitSeq(refusal.Error(), "\n") {
		if !strings.HasPrefix(line, "* ") {
			all = append(all, remedy.ReplaceAllString(line, ""))
		}
	}
	return all
}

// WithReport returns a context whose flags call report once for each refusal that they lift.
func WithReport(ctx context.Context, report func(note string)) context.Context {
	return context.WithValue(ctx, notesKey{}, &notes{report: report})
}

type notesKey struct{}

type notes struct {
	report func(note string)

	mu       sync.Mutex
	reported []string
}

func (n *notes) add(note string) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if len(n.reported) >= maxNotes && !slices.Contains(n.reported, note) {
		note = "--force overrides further refusals"
	}
	if !slices.Contains(n.reported, note) {
		n.reported = append(n.reported, note)
		n.report(note)
	}
}
