//go:build slow

package lifecycle

import "github.com/edgeproxy/edgeproxy/cluster-tests/internal/harness"

func addAlert(d *deployment) {
	team := harness.ServeReceiver(d.t, harness.ListenAt(d.t, d.network.HostAddr()))
	d.run("alert", "add", "team", team.URL)
	d.waitForRows()
}

// testAlertAtEach fails unless each POP has the URL, and reaches the receiver.
func testAlertAtEach(d *deployment) {
	d.waitForAll(func(p *pop) error { return p.RunCommand("alert", "test", "team") })
}
