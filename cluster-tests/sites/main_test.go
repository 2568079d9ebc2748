// Package sites tests HTTP services: certificates, routes, the cache, limits and the log of requests.
package sites

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/cluster-tests/internal/harness"
)

func TestMain(m *testing.M) { harness.Main(m) }

// waitForOutput repeats a command until it prints the words, whatever its exit code. It returns the last stdout.
func waitForOutput(t *testing.T, p *harness.POP, command string, words ...string) (out string) {
	t.Helper()
	p.WaitFor(t, func() error {
		var stderr string
		if _, out, stderr = p.Run(t, strings.Fields(command)...); !harness.ContainsAll(out+stderr, words) {
			return fmt.Errorf("%s at %s: want %q in:\n%s%s", command, p.Node, words, out, stderr)
		}
		return nil
	})
	return out
}

// expectRefusal runs a command that must fail with these words.
func expectRefusal(t *testing.T, p *harness.POP, command, words string) {
	t.Helper()
	if code, _, errs := p.Run(t, strings.Fields(command)...); code == 0 || !strings.Contains(errs, words) {
		t.Errorf("%.80s exits with %d and says %q, want a failure with %q", command, code, errs, words)
	}
}

// waitForPage waits until the default listener of a POP answers with the words.
func waitForPage(t *testing.T, p *harness.POP, path string, words ...string) {
	t.Helper()
	harness.Eventually(t, harness.WaitTimeout, func() error {
		v := harness.NewVisitor(t, p.Listen, false)
		defer v.Transport.CloseIdleConnections()
		return v.Check("http://localhost"+path, "", words...)
	})
}

// waitForHistory waits until the history of a POP has all its writes. "history" itself waits only a second.
func waitForHistory(t *testing.T, p *harness.POP) {
	t.Helper()
	harness.WaitForResult(t, "SELECT count(*) FROM crdt_inbox", "0", p)
}

// waitUntilLaterThan waits until a write at any POP counts as later than the writes of writer. The
// POPs' estimates of mesh time differ by up to a round trip, which is long on a busy machine.
func waitUntilLaterThan(t *testing.T, writer *harness.POP, pops []*harness.POP) {
	t.Helper()
	waitForHistory(t, writer) // its writes have their timestamps
	offset := func(p *harness.POP) time.Duration {
		return time.Duration(p.Status(t).Offset * float64(time.Millisecond))
	}
	later := time.Now().Add(max(0, offset(writer)) + 2*time.Millisecond) // timestamps and offsets are rounded
	for _, p := range pops {
		harness.WaitUntil(t.Context(), later.Add(-offset(p)))
	}
}
