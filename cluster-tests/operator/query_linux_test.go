package operator

import (
	"bytes"
	"fmt"
	"os"
	"path/filepath"
	"testing"

	"github.com/edgeproxy/edgeproxy/cluster-tests/internal/harness"
	"github.com/edgeproxy/edgeproxy/internal/testkit/needs"
)

// TestQueriesYield: a query runs at a lower priority than the POP, in all threads.
func TestQueriesYield(t *testing.T) {
	needs.Declare(t, needs.Time)
	p := harness.StartPOP(t, nil)
	defer startEndlessQueries(t, p, 1)()
	harness.Eventually(t, harness.WaitTimeout, func() error {
		children, _ := filepath.Glob(fmt.Sprintf("/proc/%d/task/*/children", p.PID))
		for _, file := range children {
			list, _ := os.ReadFile(file)
			for _, pid := range bytes.Fields(list) {
				return checkNiceValue(string(pid), 5)
			}
		}
		return fmt.Errorf("no query runs: %q", children)
	})
}

// checkNiceValue returns nil if all threads of a process have this nice value (proc(5), stat).
func checkNiceValue(pid string, want int) error {
	threads, _ := filepath.Glob("/proc/" + pid + "/task/*/stat")
	if len(threads) == 0 {
		return fmt.Errorf("process %s has gone", pid)
	}
	for _, file := range threads {
		stat, _ := os.ReadFile(file)
		_, behind, _ := bytes.Cut(stat, []byte(") ")) // from the third field on
		if fields := bytes.Fields(behind); len(fields) < 17 || string(fields[16]) != fmt.Sprint(want) {
			return fmt.Errorf("%s: %s, want a nice value of %d", file, stat, want)
		}
	}
	return nil
}
