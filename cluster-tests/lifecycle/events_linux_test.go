//go:build slow

package lifecycle

import (
	"bytes"
	"crypto/tls"
	"errors"
	"slices"
	"strings"
	"time"

	"github.com/edgeproxy/edgeproxy/cluster-tests/internal/harness"
)

// upgradeEach upgrades one POP after the other to today's program.
func upgradeEach(d *deployment) {
	for _, p := range d.pops {
		replaceProgram(d, "upgrade", p, harness.Binary)
	}
}

// rollBackEach takes one POP after the other back to the last release.
func rollBackEach(d *deployment) {
	released := harness.BuildLastRelease(d.t)
	for _, p := range d.pops {
		replaceProgram(d, "rollback", p, released)
	}
}

// returnFromRollback upgrades one POP after the other from the last release to today's program.
func returnFromRollback(d *deployment) {
	for _, p := range d.pops {
		replaceProgram(d, "return from rollback", p, harness.Binary)
	}
}

// replaceProgram installs a program and runs "edgeproxy pop upgrade". Open connections go on in the
// old process. When the clients close them, it must end.
func replaceProgram(d *deployment, event string, p *pop, program string) {
	d.begin(event, p)
	d.install(p, program)
	p.Upgrade(d.t)
	d.waitUntilServed(p)
	d.end()
	d.reconnectClients()
	if err := p.AdoptNewProcess(d.t); err != nil {
		d.t.Fatal(err)
	}
}

// addAndRemoveService adds a service with an ordered certificate at the port of the others, and removes it.
func addAndRemoveService(d *deployment) {
	const name = "blog.example.com"
	d.begin("service added, removed", nil)
	d.run("service", "add", "blog", "--listen", ":443", "--mode", "tls-terminate", "--sni", name, "--cert", "acme")
	certificateFor(name)(d)
	d.run("service", "remove", "blog")
	d.end()
}

// removeWhileCutOff removes a service and its backend. A POP that is cut off then changes both, and restarts.
func removeWhileCutOff(d *deployment) {
	const rows = "SELECT (SELECT count(*) FROM services WHERE app = 'ledger') + (SELECT count(*) FROM backends WHERE app = 'ledger')"
	p := d.pops[0] // it has no app beside it
	d.run("service", "add", "ledger", "--private")
	d.run("backend", "add", "ledger", "--app", "ledger", "--region", "us", "--addr", d.network.HostAddr()+":9", "--disabled")
	d.waitForRows()
	cutOff(d, p)
	d.pops[1].MustRun(d.t, "backend", "remove", "ledger")
	d.pops[1].MustRun(d.t, "service", "remove", "ledger")
	p.MustRun(d.t, "backend", "set", "ledger", "--weight", "5")
	p.MustRun(d.t, "service", "set", "ledger", "--hard", "5")

	d.begin("restart while cut off", p)
	d.stop(p)
	d.start(p)
	d.begin("cut off", p, "after its restart")
	d.heal()
	d.waitUntilSettled()
	for _, p := range d.pops {
		harness.WaitForResult(d.t, rows, "0", p.POP)
		harness.WaitForResult(d.t, "SELECT id FROM default_apps WHERE id GLOB '*/ledger'", "closed/ledger", p.POP)
		harness.WaitForWarning(d.t, p.POP, true, "service ledger was removed")
		harness.WaitForWarning(d.t, p.POP, true, "backend ledger was removed")
	}
	d.end()
}

// restartEach stops and starts one POP after the other. The event ends when the POP says that it is ready.
func restartEach(d *deployment) {
	for _, p := range d.pops {
		d.begin("restart", p)
		d.stop(p)
		d.start(p)
		d.end()
	}
}

// stop stops a POP. Clients are fast only at the start of its drain, in which it closes its listeners.
func (d *deployment) stop(p *pop) {
	defer time.AfterFunc(time.Second, func() { d.pace.hurry(noClients) }).Stop()
	p.Stop(d.t)
}

func (d *deployment) start(p *pop) {
	d.pace.hurry(d.focus)
	p.Start(d.t)
}

// restartWithFullDisk restarts a POP that cannot write a byte, and later frees its disk.
func restartWithFullDisk(d *deployment) {
	p := d.pops[1]
	d.waitForRows()
	d.begin("restart", p, "with a full disk")
	d.stop(p)
	p.MoveToSmallDisk(d.t)
	p.SetDiskFull(d.t, true)
	p.Launch(d.t)
	harness.Eventually(d.t, harness.WaitTimeout, p.CheckReady)
	d.end()
	d.waitForWarning("takes no changes")
	p.SetDiskFull(d.t, false)
	p.WaitFor(d.t, p.CheckReady)
	d.closePage("/after-the-full-disk")
	d.watch()
}

// crashOne kills a POP that has an app beside it, and starts it again.
func crashOne(d *deployment) {
	p := d.pops[1]
	d.begin("crash", p)
	p.Kill(d.t)
	for _, other := range d.others(p) {
		other.Status(d.t) // a POP that has not run since the crash cannot know that its link is closed
	}
	d.begin("restart", p, "after a crash")
	p.Start(d.t)
	d.end()
}

// silenceNoticedWithin is the time after which a POP sends no client into a cut link. It pings after 2 s, and waits
// 1 s and four round trips for the answer. A link without streams is checked once a second, so each step can be a second late.
const silenceNoticedWithin = 5500 * time.Millisecond

// cutOff cuts all links of a POP, and waits until the others count it as failed.
func cutOff(d *deployment, p *pop) {
	var machines []int
	for _, other := range d.others(p) {
		machines = append(machines, other.machine)
	}
	d.begin("links fail", p)
	d.network.Cut(d.t, []int{p.machine}, machines)
	d.begin("just cut off", p)
	d.pace.hurry(noClients)
	d.clock.wait(time.Now(), silenceNoticedWithin)
	d.begin("cut off", p)
	waitUntilFailed(d, p)
}

// restartCutOff restarts a POP while it reaches no other POP: first one without an app beside it,
// then one with.
func restartCutOff(d *deployment) {
	for _, p := range d.pops[:2] {
		cutOff(d, p)
		d.watch()

		d.begin("restart while cut off", p)
		d.stop(p)
		d.start(p)
		d.begin("cut off", p, "after its restart")
		d.watch()

		d.heal()
		d.waitUntilSettled()
		d.end()
	}
}

// waitUntilFailed waits until all other POPs see p as failed.
func waitUntilFailed(d *deployment, p *pop) {
	d.pace.hurry(noClients)
	for _, other := range d.others(p) {
		harness.Eventually(d.t, harness.WaitTimeout, func() error { return other.CheckMember(p.name, "failed") })
	}
}

// addPOP starts a POP with an empty disk. Clients come as soon as it says that it is ready.
func addPOP(d *deployment) {
	d.begin("POP added", d.spare[0])
	p := d.startSparePOP()
	d.startClientsAt(p)
	d.addAppsBeside(p)
	d.end()
}

// scaleOutAndIn adds an ephemeral POP and stops it. The mesh removes it without a command.
func scaleOutAndIn(d *deployment) {
	d.spare[0].SetEnv("EDGEPROXY_EPHEMERAL", "on")
	d.begin("POP added", d.spare[0], "ephemeral")
	p := d.startSparePOP()
	d.startClientsAt(p)
	d.end()
	countKeys := "SELECT count(*) FROM pop_keys"
	harness.WaitForResult(d.t, countKeys, "4", d.pops[0].POP)

	d.retire(p)
	d.begin("ephemeral POP stops", p)
	d.stop(p)
	d.waitForAll(func(other *pop) error { return other.CheckMember(p.Node, "") })
	harness.WaitForResult(d.t, countKeys, "3", d.pops[0].POP)
	d.end()
}

// forgetPOP loses a machine for good, and has the mesh forget its POP.
func forgetPOP(d *deployment) {
	p := popToLose(d)
	d.retire(p)
	d.begin("crash", p, "for good")
	p.Kill(d.t)
	waitUntilFailed(d, p)
	d.end()

	d.begin("POP forgotten", p)
	d.run("pop", "forget", p.name)
	d.waitForAll(func(other *pop) error { return other.CheckMember(p.name, "") })
	d.end()
}

// popToLose returns the POP that has ordered the certificate, since its loss matters most. The
// first POP has to stay, because its clients are those that use links.
func popToLose(d *deployment) *pop {
	orderer := strings.TrimSpace(d.pops[0].SQL(d.t, "SELECT pop FROM certs WHERE names = '"+orderedName+"'"))
	return d.pops[max(1, slices.IndexFunc(d.pops, func(p *pop) bool { return p.name == orderer }))]
}

// expelPOP expels a fourth POP, which runs on and tries to join again. The event lasts until the
// others serve an ordered certificate with a private key that it never had.
func expelPOP(d *deployment) {
	d.begin("POP added", d.spare[0])
	p := d.startSparePOP()
	d.startClientsAt(p)
	d.end()
	stolen, err := orderedKeyAt(d, p)
	if err != nil {
		d.t.Fatal(err)
	}

	d.retire(p)
	d.begin("POP expelled", p)
	d.run("pop", "expel", p.name, "--yes")
	p.Stop(d.t)
	p.Launch(d.t)
	d.waitForAll(func(other *pop) error {
		key, err := orderedKeyAt(d, other)
		if err == nil && bytes.Equal(key, stolen) {
			err = errors.New("the ordered certificate still has the key that the expelled POP has")
		}
		return err
	})
	d.waitForAll(func(other *pop) error { return other.CheckMember(p.name, "") })
	d.end()
}

// orderedKeyAt returns the public key of the ordered certificate that a POP serves.
func orderedKeyAt(d *deployment, p *pop) ([]byte, error) {
	c, err := harness.DialTLS(d.addr(p, "443"), &tls.Config{ServerName: orderedName, RootCAs: d.roots()}, nil)
	if err != nil {
		return nil, err
	}
	defer c.Close()
	return c.ConnectionState().PeerCertificates[0].RawSubjectPublicKeyInfo, nil
}
