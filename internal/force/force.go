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
	"fmt"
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
		for cause := range strings.SplitSeq(withoutRemedies(refusal.Error(), refusal), "\n") {
			f.notes.add("--force overrides this refusal: " + cause)
		}
	}
	return nil
}

// remediedError is a refusal whose message ends with advice that is useless once the flag is given.
type remediedError struct {
	error
	remedy string
}

func (e remediedError) Unwrap() error { return e.error }

// WithRemedy returns a refusal whose message is the cause and then the remedy. Lift reports only the cause.
func WithRemedy(cause error, remedy string) error {
	return MarkRemedy(fmt.Errorf("%w%s", cause, remedy), remedy)
}

// MarkRemedy is like WithRemedy, for a refusal that has the remedy already because callers read its fields.
func MarkRemedy(refusal error, remedy string) error { return remediedError{refusal, remedy} }

// withoutRemedies returns a message without the remedies of err and of the errors that it wraps.
func withoutRemedies(message string, err error) string {
	switch e := err.(type) {
	case remediedError:
		return strings.Replace(message, e.remedy, "", 1)
	case interface{ Unwrap() error }:
		return withoutRemedies(message, e.Unwrap())
	case interface{ Unwrap() []error }:
		for _, part := range e.Unwrap() {
			message = withoutRemedies(message, part)
		}
	}
	return message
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
