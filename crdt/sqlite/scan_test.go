package sqlite

import (
	"errors"
	"testing"
)

// finishScan reads the rest of a scan, two rows at a time, closes it and returns its sum.
func finishScan(t testing.TB, scan *Scan) uint64 {
	t.Helper()
	defer scan.Close()
	for {
		sum, done, err := scan.Step(t.Context(), 2)
		if err != nil {
			t.Fatal(err)
		}
		if done {
			return sum
		}
	}
}

func TestScanSeesTheRowsOfItsBeginning(t *testing.T) {
	s := withRows(t, false)
	var before Checksum
	before.Update(must(s.Read(t.Context())))
	scan := must(s.BeginScan(t.Context()))
	put(t, s, "later")
	if finishScan(t, scan) != before.Sum() {
		t.Error("the scan has seen a later write")
	}
	if finishScan(t, must(s.BeginScan(t.Context()))) == before.Sum() {
		t.Error("the next scan has not seen the write")
	}
}

func TestFileReplacedDuringScan(t *testing.T) {
	for _, command := range []string{"mv", "cp"} {
		s := withRows(t, false)
		put(t, s, "in-the-log")
		wantPoll(t, s, true)
		scan := must(s.BeginScan(t.Context()))
		if _, done, err := scan.Step(t.Context(), 1); done || err != nil {
			t.Fatalf("first step: done %t, %v", done, err)
		}
		rows := manyIDs("new", 400)
		shell(t, command+` "$1" "$2"`, makeFile(t, s.path+".new", rows...), s.path)
		pollChange(t, s)
		if _, _, err := scan.Step(t.Context(), 1); !errors.Is(err, ErrScanEnded) {
			t.Errorf("step after %s: %v", command, err)
		}
		wantUsable(t, s, rows...)
	}
}

func TestChecksumTellsRowsApart(t *testing.T) {
	images := []Image{
		{},
		{Backends: [][]any{{"a", nil}}},
		{Backends: [][]any{{"a", int64(0)}}},
		{Backends: [][]any{{"a", 0.0}}},
		{Backends: [][]any{{"a", ""}}},
		{Backends: [][]any{{"a", []byte{}}}},
		{Backends: [][]any{{"", "a"}}},
		{Backends: [][]any{{"a", ""}, {"a", ""}}},
		{Backends: [][]any{{"a", "1"}, {"b", "2"}}},
		{Backends: [][]any{{"a", "2"}, {"b", "1"}}},
		{Services: [][]any{{"a", ""}}},
	}
	seen := map[uint64]int{}
	for i := range images {
		var c Checksum
		c.Update(&images[i])
		if other, ok := seen[c.Sum()]; ok {
			t.Errorf("images %d and %d have the same sum", other, i)
		}
		seen[c.Sum()] = i
	}
}
