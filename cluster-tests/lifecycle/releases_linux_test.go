//go:build slow

package lifecycle

import (
	"sync"

	"github.com/edgeproxy/edgeproxy/cluster-tests/internal/harness"
)

// releaseAndKill deploys the web site at another port, and back. The second command is killed after its switch, and
// runs again at another POP.
func releaseAndKill(d *deployment) {
	d.beginChange(onlyWebsite, "release")
	for _, p := range d.pops[1:] {
		ln, err := harness.ListenIn(p.Netns, "127.0.0.1:3001")
		if err != nil {
			d.t.Fatal(err)
		}
		serveWebApp(d.t, ln, "website")
	}
	d.run("deploy", "website", "--port", "3001", "--watch", "2s")

	d.beginChange(onlyWebsite, "killed release")
	back := []string{"deploy", "website", "website-" + d.pops[1].name, "website-" + d.pops[2].name, "--watch"}
	killed, progress := d.pops[0].Command(append(back, "10m")...), new(harness.LogBuffer)
	killed.Stderr = progress
	if err := killed.Start(); err != nil {
		d.t.Fatal(err)
	}
	err := harness.WaitFor(harness.WaitTimeout, func() error { return progress.CheckLine("switched to") })
	_, _ = killed.Process.Kill(), killed.Wait()
	if err != nil {
		d.t.Fatal(err, progress)
	}
	d.pops[1].MustRun(d.t, append(back, "2s")...)
	d.run("backend", "remove", "website-"+d.pops[1].name+"-3001", "website-"+d.pops[2].name+"-3001")
	d.end()
}

// releaseAcrossCut lets each side of a partition choose another one of two backends, and so drain the other's choice.
func releaseAcrossCut(d *deployment) {
	ln := harness.ListenAt(d.t, d.network.HostAddr())
	serveWebApp(d.t, ln, "http")
	d.run("backend", "add", "http-2", "--app", "http", "--region", "us", "--addr", ln.Addr().String(), "--wait", "30s")
	cutOff(d, d.pops[0])
	for _, other := range d.pops[1:] {
		d.pops[0].WaitFor(d.t, func() error { return d.pops[0].CheckMember(other.name, "failed") })
	}
	var sides sync.WaitGroup
	for i, id := range []string{"http", "http-2"} {
		sides.Go(func() {
			harness.ExpectExit(d.t, d.pops[i].POP, "deploy http --watch 1s --wait 5s "+id, 3, "switched to "+id, "does not respond")
		})
	}
	sides.Wait()
	d.heal()
	d.waitForRows()
	d.watch()
	d.run("deploy", "http", "http", "--watch", "1s")
	d.run("backend", "remove", "http-2")
	d.waitUntilSettled()
	d.end()
}
