package sqlite

import (
	"errors"
	"io/fs"
	"testing"
)

func TestVerify(t *testing.T) {
	s := withRows(t, false)
	verify := func(want bool) {
		t.Helper()
		if same, err := s.Verify(t.Context()); err != nil || same != want {
			t.Fatalf("verify: %v, %v; want %v", same, err, want)
		}
	}
	verify(true)
	first := s.verified.hash
	verify(true)
	if rows := s.verified.hash; rows == 0 || rows != first {
		t.Errorf("verified again: rows %d, then %d", first, rows)
	}
	put(t, s, "a")
	wantPoll(t, s, true)
	verify(true) // of the log
	if rows := s.verified.hash; rows == 0 || rows == first {
		t.Errorf("after a change: rows %d, then %d", first, rows)
	}
	settle(t, s)
	verify(true) // of the file
	wantPoll(t, s, false)

	// Overwrite the file in a way that Poll cannot see, as if it had happened while the
	// store itself wrote the file.
	rows := manyIDs("new", 400)
	shell(t, `cp "$1" "$2"`, makeFile(t, s.path+".new", rows...), s.path)
	id, err := identify(s.path)
	if err != nil {
		t.Fatal(err)
	}
	s.openedFile = id
	if same, err := s.Verify(t.Context()); same {
		t.Fatalf("the other rows were not found: %v", err)
	}
	if rows := s.verified.hash; rows != 0 {
		t.Errorf("after a difference: rows %d, want 0", rows)
	}
	wantPoll(t, s, true)
	wantUsable(t, s, rows...)
	verify(true)

	if err := s.Close(); err != nil {
		t.Fatal(err)
	}
	if _, err := s.Verify(t.Context()); !errors.Is(err, fs.ErrClosed) {
		t.Errorf("after Close: %v", err)
	}
}
