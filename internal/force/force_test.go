package force_test

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/edgeproxy/edgeproxy/internal/force"
)

func TestLiftReportsEachRefusalOnce(t *testing.T) {
	var notes []string
	ctx := force.WithReport(t.Context(), func(note string) { notes = append(notes, note) })
	refusal := errors.New("no other POP is ready")
	if err := force.New(ctx, false).Lift(refusal); !errors.Is(err, refusal) || notes != nil {
		t.Fatalf("without the flag: %v, %q", err, notes)
	}
	flag := force.New(ctx, true)
	err := errors.Join(flag.Lift(nil), flag.Lift(refusal), flag.Lift(refusal))
	if err != nil || len(notes) != 1 || !strings.HasSuffix(notes[0], refusal.Error()) {
		t.Fatalf("with the flag: %v, %q", err, notes)
	}
	for i := range 1000 {
		_ = flag.Lift(fmt.Errorf("backend %d", i))
	}
	if len(notes) != 51 || !strings.Contains(notes[50], "further refusals") {
		t.Errorf("%d notes, the last is %q", len(notes), notes[len(notes)-1])
	}
}

func TestANoteHasTheCauseWithoutTheAdviceToForce(t *testing.T) {
	var notes []string
	flag := force.New(force.WithReport(t.Context(), func(note string) {
		notes = append(notes, strings.TrimPrefix(note, "--force overrides this refusal: "))
	}), true)
	_ = flag.Lift(errors.Join(
		force.WithRemedy(errors.New("Redis may ask for no password"), "; choose one:\n* serve only local programs\n* add --force"),
		fmt.Errorf("POP us %w", force.MarkRemedy(errors.New("is absent: wait, or use --force"), ": wait, or use --force")),
		errors.New("the socket is not allowed: /run/--force"),
	))
	want := []string{"Redis may ask for no password", "POP us is absent", "the socket is not allowed: /run/--force"}
	if !slices.Equal(notes, want) {
		t.Errorf("got %q, want %q", notes, want)
	}
}
