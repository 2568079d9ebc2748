package proxy

import (
	"slices"
	"testing"
	"testing/synctest"
)

// writeLog has each write as one element.
type writeLog []string

func (l *writeLog) Write(b []byte) (int, error) {
	*l = append(*l, string(b))
	return len(b), nil
}

func TestGathererJoinsOnlyWhatWasAnnounced(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var sent writeLog
		g := &gatherer{to: &sent}
		write := func(announced int, pieces ...string) {
			g.Gather(announced)
			for _, piece := range pieces {
				if n, err := g.Write([]byte(piece)); n != len(piece) || err != nil {
					t.Fatal(n, err)
				}
			}
		}
		write(0, "a", "b")
		write(4, "c", "body", "d")
		write(4, "e+body")
		g.Gather(2) // by another stream
		write(2, "1", "2", "34", "5")
		write(40, "f")
		synctest.Sleep(maxGatherTime)
		write(0, "g")
		if want := (writeLog{"a", "b", "cbody", "d", "e+body", "1234", "5", "f", "g"}); !slices.Equal(sent, want) {
			t.Errorf("writes %q, want %q", sent, want)
		}
	})
}
