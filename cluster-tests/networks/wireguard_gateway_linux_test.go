//go:build slow

package networks

import (
	"strings"
	"testing"

	"github.com/edgeproxy/edgeproxy/cluster-tests/internal/harness"
	"github.com/edgeproxy/edgeproxy/internal/testkit/needs"
)

// joinOverlay starts POPs one after the other, so that their claims have this order.
func joinOverlay(t *testing.T, n *harness.WGNet, pops ...*harness.POP) {
	t.Helper()
	for _, p := range pops {
		p.Start(t)
		four, _ := p.OverlayAddrs(t)
		harness.WaitForResult(t, "SELECT count(*) FROM wg_pops WHERE address='"+four.String()+"'", "1", n.POPs[0])
	}
}

// addDeviceWithBackend adds the device db, which runs the only backend.
func addDeviceWithBackend(t *testing.T, n *harness.WGNet) *harness.PlainDevice {
	t.Helper()
	d := n.NewPlainDevice(t, "db")
	d.JoinOverlay(t, "us", "--endpoint", d.Endpoint())
	n.BackendAt(t, d.Namespace, "on-db", d.IPv4)
	return d
}

func waitForDeviceBackend(t *testing.T, pops ...*harness.POP) {
	t.Helper()
	for _, p := range pops {
		harness.Eventually(t, harness.WaitTimeout, func() error { return p.CheckBackend("", "on-db") })
	}
}

// TestOverlayNetLaterPOP: a POP that is not in a device's file serves its backend through the gateway. When the gateway is
// gone, status names the command that helps, and the other POP of the file keeps its connection.
func TestOverlayNetLaterPOP(t *testing.T) {
	needs.Declare(t, needs.Root)
	harness.EachMode(t, func(t *testing.T, mode string) {
		n := harness.PlanWG(t, mode, threeRegions, 1, harness.NoHealthChecks)
		n.NoBarrier = true
		defer n.LogIfFailed()
		gateway, listed, later := n.POPs[0], n.POPs[1], n.POPs[2]
		joinOverlay(t, n, gateway, listed)
		device := addDeviceWithBackend(t, n)
		waitForDeviceBackend(t, gateway, listed)
		open := listed.ConnectToBackend(t, "")
		joinOverlay(t, n, later)
		waitForDeviceBackend(t, later)

		gateway.Stop(t)
		if later.CheckBackend("", "on-db") == nil {
			t.Fatal("the later POP serves without the gateway")
		}
		harness.WaitForWarning(t, later, true, "POP "+gateway.Node+", the gateway of WireGuard device db, does not answer")
		harness.Eventually(t, harness.WaitTimeout, func() error { return later.Command("pop", "forget", gateway.Node).Run() })
		harness.WaitForWarning(t, later, true, "the file's gateway is gone")
		if _, out, _ := later.Run(t, "status"); !strings.Contains(out, "edgeproxy wg export db") || strings.Contains(out, "routes and firewalls") {
			t.Errorf("want the export as the only remedy:\n%s", out)
		}

		device.SyncConfig(t, later)
		waitForPeer(t, later, "db", "allowed IPs", func(x harness.WGPeer) bool { return len(x.AllowedIPs) > 0 })
		waitForDeviceBackend(t, later)
		harness.WaitForWarning(t, later, false, "WireGuard device")
		open.CheckAlive(t)
	})
}

// TestOverlayNetEphemeralGateway: an ephemeral POP stays the gateway when a POP with a disk joins. That one is the
// gateway of the next file, and a later POP finds it.
func TestOverlayNetEphemeralGateway(t *testing.T) {
	needs.Declare(t, needs.Root)
	n := harness.PlanWG(t, "netstack", threeRegions, 1, harness.NoHealthChecks)
	n.NoBarrier = true
	defer n.LogIfFailed()
	ephemeral, withDisk, later := n.POPs[0], n.POPs[1], n.POPs[2]
	ephemeral.SetEnv("EDGEPROXY_EPHEMERAL", "on")
	joinOverlay(t, n, ephemeral)
	device := addDeviceWithBackend(t, n)
	joinOverlay(t, n, withDisk)
	waitForDeviceBackend(t, ephemeral, withDisk)

	device.SyncConfig(t, ephemeral)
	harness.ExpectWords(t, strings.Join(device.Peer(t, withDisk).AllowedIPs, " "), "10.50.0.0/16")
	joinOverlay(t, n, later)
	waitForDeviceBackend(t, ephemeral, withDisk, later)
	ephemeral.Stop(t)
	waitForDeviceBackend(t, withDisk, later)
}
