package harness

import (
	"bytes"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"
)

// WaitTimeout is the time limit for what takes no time on an idle machine.
const WaitTimeout = time.Minute

// Poll is the pause between checks of a condition at first, slowPoll later.
// After a slow check the pause is nine times as long as the check, up to a
// second, because the other tests need the processor, too.
const Poll, slowPoll = 3 * time.Millisecond, 50 * time.Millisecond

// Eventually waits until check returns nil, and ends the test if that takes too
// long.
func Eventually(t testing.TB, within time.Duration, check func() error) {
	t.Helper()
	if err := WaitFor(within, check); err != nil {
		t.Fatal(err)
	}
}

func WaitFor(within time.Duration, check func() error) error {
	began := time.Now()
	for {
		looked := time.Now()
		err := check()
		if err == nil {
			return nil
		}
		took, waited := time.Since(looked), time.Since(began)
		if waited > within {
			return fmt.Errorf("waited %s: %w", within, err)
		}
		<-time.After(max(Poll, min(waited/20, slowPoll), min(9*took, time.Second)))
	}
}

// LogBuffer keeps what a process writes. Safe for concurrent use.
type LogBuffer struct {
	mu   sync.Mutex
	text bytes.Buffer
}

func (l *LogBuffer) Write(p []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.text.Write(p)
}

func (l *LogBuffer) String() string {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.text.String()
}

// Lines returns the lines that contain all the words.
func (l *LogBuffer) Lines(words ...string) []string { return LinesWith(l.String(), words...) }

func LinesWith(text string, words ...string) []string {
	var found []string
	for line := range strings.Lines(text) {
		if ContainsAll(line, words) {
			found = append(found, strings.TrimSpace(line))
		}
	}
	return found
}

func ContainsAll(s string, words []string) bool {
	return !slices.ContainsFunc(words, func(w string) bool { return !strings.Contains(s, w) })
}

// CheckLine returns an error unless one line contains all the words.
func (l *LogBuffer) CheckLine(words ...string) error {
	if len(l.Lines(words...)) == 0 {
		return fmt.Errorf("no line of the log holds all of %q", words)
	}
	return nil
}

// ExpectLog fails the test unless a line contains all the words, now or soon:
// the log comes through a pipe and may be late.
func (p *POP) ExpectLog(t testing.TB, words ...string) {
	t.Helper()
	if err := WaitFor(WaitTimeout, func() error { return p.Log.CheckLine(words...) }); err != nil {
		t.Error(err)
	}
}

// Digest returns the log, shortened for a person. Of the debug lines, which
// each connection writes, it has only the last ones.
func (l *LogBuffer) Digest() string {
	const debugLines, most = 30, 32 << 10
	lines := strings.SplitAfter(l.String(), "\n")
	var kept []string
	seen := 0
	for _, line := range slices.Backward(lines) {
		if strings.Contains(line, `"level":"debug"`) {
			if seen++; seen > debugLines {
				continue
			}
		}
		kept = append(kept, line)
	}
	slices.Reverse(kept)
	text := strings.Join(kept, "")
	if len(text) > most {
		text = text[:most/2] + "\n…\n" + text[len(text)-most/2:]
	}
	return text
}

func SortedLines(s string) []string {
	return slices.Sorted(strings.SplitSeq(strings.TrimSpace(s), "\n"))
}

func ExpectLines(t *testing.T, what, got string, want ...string) {
	t.Helper()
	if lines := SortedLines(got); !slices.Equal(lines, want) {
		t.Errorf("%s:\n got %q\nwant %q", what, lines, want)
	}
}

// PollFast calls check every half millisecond until it returns nil, or for WaitTimeout.
func PollFast(check func() error) error {
	for began := time.Now(); ; {
		err := check()
		if err == nil || time.Since(began) > WaitTimeout {
			return err
		}
		<-time.After(500 * time.Microsecond)
	}
}
