package process

import (
	"fmt"
	"io"
	"net/http"
	"os"
	"os/exec"
	"strings"
	"syscall"
	"testing"

	"github.com/edgeproxy/edgeproxy/cluster-tests/internal/harness"
	"github.com/edgeproxy/edgeproxy/internal/testkit/needs"
)

// pipedPOP serves a site, and writes its access log to a pipe.
type pipedPOP struct {
	*harness.POP
	pipe *os.File
	site string
}

func startPipedPOP(t *testing.T) pipedPOP {
	reader, writer, err := os.Pipe()
	if err != nil {
		t.Fatal(err)
	}
	defer writer.Close()
	t.Cleanup(func() { reader.Close() })
	p := pipedPOP{harness.NewPOP(t, harness.NoHealthChecks), reader, harness.FreeAddress(t)}
	p.Wrap = func(cmd *exec.Cmd) { cmd.Stdout, cmd.Stderr = nil, writer }
	p.Start(t)
	harness.MustRunAt(t, p.POP, "backend add web --app web --region sa --addr %s", harness.StartWebApp(t, "web", nil))
	harness.MustRunAt(t, p.POP, "service add web --mode tcp --http --access-log --listen %s", p.site)
	return p
}

func (p pipedPOP) readLog() { _, _ = io.Copy(p.Log, p.pipe) }

// visit sends requests whose lines are long.
func (p pipedPOP) visit(t *testing.T, requests int) {
	t.Helper()
	client := http.Client{Transport: harness.NewVisitor(t, p.site, false).Transport, Timeout: harness.WaitTimeout}
	defer client.CloseIdleConnections()
	long := strings.Repeat("é", 500)
	for i := range requests {
		req, _ := http.NewRequest(http.MethodGet, "http://web.example/"+long, nil)
		req.Header = http.Header{"User-Agent": {long}, "Referer": {long}}
		resp, err := client.Do(req)
		if err != nil || resp.StatusCode != http.StatusOK {
			t.Fatalf("request %d: %v, %v", i, resp, err)
		}
		_, _ = io.Copy(io.Discard, resp.Body)
		resp.Body.Close()
	}
}

func (p pipedPOP) waitForLines(t *testing.T, want int) {
	t.Helper()
	harness.Eventually(t, harness.WaitTimeout, func() error {
		if got := len(p.Log.Lines(`"message":"request"`)); got != want {
			return fmt.Errorf("the log has %d requests, want %d", got, want)
		}
		return nil
	})
}

func TestStalledLogCostsOnlyLines(t *testing.T) {
	needs.Declare(t, needs.Time)
	p := startPipedPOP(t)
	for round := 0; p.Metric(t, "edgeproxy_log_lines_dropped_total") == 0; round++ {
		if round == 40 {
			t.Fatal("no line was dropped")
		}
		p.visit(t, 500)
	}
	harness.WaitForWarning(t, p.POP, true, "has dropped log lines")
	go p.readLog()
	harness.Eventually(t, harness.WaitTimeout, func() error { return p.Log.CheckLine("log lines were dropped") })
}

func TestUpgradeAndExitWithStalledLog(t *testing.T) {
	needs.Declare(t, needs.Time)
	p := startPipedPOP(t)
	p.visit(t, 200)
	p.Upgrade(t)
	p.visit(t, 10)
	if code := p.Wait(t, harness.WaitTimeout); code != 0 {
		t.Errorf("the old process exits with %d", code)
	}
}

func TestLogIsCompleteAfterUpgradeAndExit(t *testing.T) {
	needs.Declare(t, needs.Time)
	p := startPipedPOP(t)
	p.visit(t, 200) // more than the pipe holds
	go p.readLog()
	p.Upgrade(t)
	p.visit(t, 50)
	if err := syscall.Kill(p.PID, syscall.SIGTERM); err != nil {
		t.Fatal(err)
	}
	p.waitForLines(t, 250)
}
