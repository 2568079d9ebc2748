//go:build slow

package networks

import (
	"fmt"
	"strings"
	"testing"

	"github.com/edgeproxy/edgeproxy/cluster-tests/internal/harness"
	"github.com/edgeproxy/edgeproxy/internal/testkit/needs"
)

// TestPathDropsLargePackets: a POP starts while its path drops packets above 1,400 bytes without an ICMP error.
// It serves the app behind the other POP, and status names the MTU.
func TestPathDropsLargePackets(t *testing.T) {
	needs.Declare(t, needs.Root, needs.Time)
	m, net := harness.NewNetMesh(t, 2)
	near, far := m.POPs[0], m.POPs[1]
	app := harness.StartBackendOn(t, "app", "us", net.HostAddr())
	far.MustRun(t, "backend", "add", "app", "--region", "us", "--addr", app.String(), "--pop", far.Node)
	near.Stop(t)
	for i, p := range m.POPs {
		harness.MustRunTool(t, "ip", "-n", p.Netns, "link", "set", "eth0", "gso_max_segs", "1") // packets as on a wire
		net.Nft(t, i, "table ip mtu {\n chain in {\n type filter hook input priority 0\n ip saddr "+net.Addr(1-i)+" ip length > 1400 drop\n }\n}\n")
	}
	near.Start(t)
	near.WaitFor(t, func() error { return near.CheckBackend("", "app") })
	near.WaitFor(t, func() error {
		if _, out, _ := near.Run(t, "status"); !strings.Contains(out, "lower the MTU") {
			return fmt.Errorf("status: %s", out)
		}
		return nil
	})
}
