package cputime_test

import (
	"context"
	"os/exec"
	"runtime/pprof"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/internal/testkit/cputime"
	"github.com/edgeproxy/edgeproxy/internal/testkit/needs"
)

// spin keeps the CPU busy until this process has used d more of it.
func spin(d time.Duration) {
	used := func() time.Duration {
		var u syscall.Rusage
		_ = syscall.Getrusage(syscall.RUSAGE_SELF, &u)
		return time.Duration(u.Utime.Nano() + u.Stime.Nano())
	}
	for end := used() + d; used() < end; {
	}
}

func TestGoroutinesAndProcessesCountForTheirTopLevelTest(t *testing.T) {
	needs.Slow(t)
	stop := cputime.Start()
	pprof.Do(t.Context(), pprof.Labels(needs.ProfileLabel, "TestSpins/tcp"), func(context.Context) { spin(200 * time.Millisecond) })
	counter := exec.Command("sh", "-c", "i=0; while [ $i -lt 50000 ]; do i=$((i+1)); done")
	if err := counter.Run(); err != nil {
		t.Fatal(err)
	}
	cputime.Count("TestCounts/http", cputime.Commands, counter.ProcessState)
	cputime.Count("TestNeverStarts", cputime.POPs, nil)
	var out strings.Builder
	stop(&out)

	got := map[cputime.Use]time.Duration{}
	for line := range strings.Lines(out.String()) {
		use, d, ok := cputime.ParseLine(line)
		if !ok {
			t.Fatalf("cannot parse %q", line)
		}
		got[use] = d
	}
	spun, counted := got[cputime.Use{Test: "TestSpins", Kind: cputime.Own}], got[cputime.Use{Test: "TestCounts", Kind: cputime.Commands}]
	if spun == 0 || counted == 0 || len(got) != 4 {
		t.Errorf("want times for TestSpins, for TestCounts, and two for the rest, got\n%s", &out)
	}
}
