package installation

import (
	"errors"
	"os"
	"strings"
	"testing"
	"time"
)

func TestPOPThatLeftStaysOutAfterReboot(t *testing.T) {
	defer func(path string) { bootID = path }(bootID)
	setContainer(t, false)
	bootID = t.TempDir() + "/boot_id"
	db := t.TempDir() + "/routing.db"
	for i, step := range []struct {
		boot            string
		leaves, refused bool
	}{{"1", true, false}, {"1", false, false}, {"2", true, false}, {"3", false, true}, {"3", false, true}} {
		if err := os.WriteFile(bootID, []byte(step.boot), 0o600); err != nil {
			t.Fatal(err)
		}
		if err := Rejoin(db, 0, false); (err != nil) != step.refused || err != nil && !strings.Contains(err.Error(), db+".left") {
			t.Errorf("start %d: %v", i, err)
		}
		if step.leaves && MarkLeft(db) != nil {
			t.Fatal("cannot write the file")
		}
	}
}

func setContainer(t *testing.T, is bool) {
	before := isContainer
	t.Cleanup(func() { isContainer = before })
	isContainer = func() bool { return is }
}

func TestContainerThatLeftStaysOutIfItRestartsAtOnce(t *testing.T) {
	setContainer(t, true)
	for firstStart, refused := range map[time.Duration]bool{40 * time.Second: true, time.Hour: false} {
		db := t.TempDir() + "/routing.db"
		if err := MarkLeft(db); err != nil {
			t.Fatal(err)
		}
		for _, after := range []time.Duration{firstStart, 2 * time.Hour} {
			_ = os.Chtimes(leftFile(db), time.Time{}, time.Now().Add(-after)) // the file is gone if the POP has joined
			if err := Rejoin(db, 30*time.Second, false); errors.Is(err, ErrLeft) != refused {
				t.Errorf("first start after %s, this one after %s: %v", firstStart, after, err)
			}
		}
	}
}

func TestClientAtSystemdsSocketDoesNotUndoALeave(t *testing.T) {
	db := t.TempDir() + "/routing.db"
	if err := MarkLeft(db); err != nil {
		t.Fatal(err)
	}
	if err := Rejoin(db, 0, true); !errors.Is(err, ErrLeft) {
		t.Errorf("a start by a client: %v", err)
	}
}
