//go:build slow

package webapps

import (
	"io"
	"net"
	"os/exec"
	"sync/atomic"
	"testing"

	"github.com/edgeproxy/edgeproxy/cluster-tests/internal/harness"
	"github.com/edgeproxy/edgeproxy/internal/testkit/needs"
)

// TestSocketIO: 150 clients behind one address keep their sessions, although their requests reach two POPs in turn.
func TestSocketIO(t *testing.T) {
	needs.Declare(t, needs.CPU, needs.Debian("python3-aiohttp", "python3-socketio"))
	pops := harness.NewMesh(t, 2, "EDGEPROXY_APP=chat").POPs
	harness.MustRunAt(t, pops[0], "service add chat --website --mode tcp --affinity-cookie --affinity-ttl 0")
	for _, id := range []string{"chat-1", "chat-2"} {
		addr := harness.FreeAddress(t)
		startApp(t, addr, python, "testdata/rooms.py", "serve", addr)
		harness.MustRunAt(t, pops[0], "backend add %s --app chat --region eu --addr %s --wait 60s", id, addr)
	}
	var turn atomic.Int64
	balancer := harness.StartHandler(t, func(client *net.TCPConn) {
		pop, err := net.Dial("tcp", pops[turn.Add(1)%2].Listen)
		if err != nil {
			return // the client reports it
		}
		go func() {
			defer pop.Close()
			_, _ = io.Copy(pop, client)
		}()
		_, _ = io.Copy(client, pop)
	})
	visit := func() string {
		return mustRun(t, exec.CommandContext(t.Context(), python, "testdata/rooms.py", "visit", balancer.String(), "150"))
	}
	harness.ExpectWords(t, visit(), "150 sessions at 2 servers")
	harness.MustRunAt(t, pops[0], "service set chat --affinity-ttl 600 --wait 60s")
	harness.ExpectWords(t, visit(), "150 sessions")
}
