package replication

import (
	"context"
	"os"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/cluster-tests/internal/harness"
	"github.com/edgeproxy/edgeproxy/internal/testkit/needs"
)

// manyRows are more writes than a POP stores at once.
const manyRows = `WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i+1 FROM n WHERE i < 51000)
	INSERT INTO backends SELECT 'old-' || i, 'old', 'eu', '127.0.0.1', i, 0, 1, 1, 0, 1 FROM n`

// planSite plans POPs whose default listeners serve the app web at fixed addresses.
func planSite(t *testing.T, n int) []*harness.POP {
	m := harness.PlanMesh(t, n, "EDGEPROXY_APP=web", "EDGEPROXY_HTTP_ADDR=off")
	for _, p := range m.POPs {
		p.SetEnv("EDGEPROXY_LISTEN_ADDR", harness.FreeAddress(t))
	}
	return m.POPs
}

func addOpenSite(t *testing.T, p *harness.POP) {
	p.MustRun(t, "backend", "add", "web-1", "--app", "web", "--region", "eu", "--addr", harness.StartWebApp(t, "web-1", nil), "--pop", "")
}

// closeSite gives /admin a password, and waits until the POP can send that to others.
func closeSite(t *testing.T, p *harness.POP) {
	inboxEmpty := func() error { return p.CheckQuery(t, "SELECT count(*) FROM crdt_inbox", "0") }
	p.WaitFor(t, inboxEmpty) // making records of manyRows blocks writes, and a command waits only 10 s
	addPassword(t, p)
	p.WaitFor(t, inboxEmpty)
}

func addPassword(t *testing.T, p *harness.POP) {
	p.MustRun(t, "service", "add", "web", "--http", "--mode", "tcp", "--listen", harness.FreeAddress(t))
	p.MustRun(t, "route", "set", "web", "/admin", "--user", "team:$2a$04$"+strings.Repeat("a", 53), "--force")
}

// askWithoutPassword asks a POP for /admin from now on, and fails the test if the app answers. The result waits
// until the POP serves the site and asks for the password.
func askWithoutPassword(t *testing.T, p *harness.POP) (waitUntilGuarded func()) {
	v := harness.NewVisitor(t, p.Setting("EDGEPROXY_LISTEN_ADDR"), false)
	v.Transport.DisableKeepAlives = true
	ctx, stop := context.WithCancel(t.Context())
	var asking sync.WaitGroup
	t.Cleanup(asking.Wait)
	asking.Go(func() {
		for harness.WaitUntil(ctx, time.Now().Add(10*time.Millisecond)) {
			if v.Check("http://localhost/admin", "", "web-1") == nil {
				t.Error("a visitor without the password got the page")
				return
			}
		}
	})
	return func() {
		t.Helper()
		defer stop()
		harness.Eventually(t, time.Minute, func() error { return v.Check("http://localhost/admin", "", "401") })
		p.WaitFor(t, func() error { return v.Check("http://localhost/", "", "web-1") })
	}
}

// TestFirstSyncTimers needs the machine, because a POP that has rows waits only five seconds for newer ones.
// Its cases mostly wait, so they share one turn.
func TestFirstSyncTimers(t *testing.T) {
	needs.Declare(t, needs.Quiet)
	t.Run("old rows", restartWithOldRows)
	t.Run("peer that was alone", restartBesidePeerThatWasAlone)
	t.Run("own seed", startWithOwnSeed)
	t.Run("no seed answers", startWithRowsAndNoSeed)
	t.Run("only new POPs", startNewPOPsTogether)
}

// restartWithOldRows starts two POPs that have missed a password. They reach each other before the POP that has it.
func restartWithOldRows(t *testing.T) {
	needs.Declare(t)
	pops := planSite(t, 3)
	current, stale := pops[0], pops[1:]
	current.Start(t)
	addOpenSite(t, current)
	harness.StartAll(t, stale...)
	harness.WaitForMesh(t, pops...)
	harness.StopAll(t, stale...)
	closeSite(t, current)

	current.Signal(t, syscall.SIGSTOP)
	first, second := askWithoutPassword(t, stale[0]), askWithoutPassword(t, stale[1])
	stale[0].Launch(t)
	stale[1].Launch(t)
	stale[0].WaitFor(t, func() error { return stale[0].CheckNotReady("waiting for further POPs") })
	current.Signal(t, syscall.SIGCONT)
	first()
	second()
}

// restartBesidePeerThatWasAlone: a POP that has started alone sends its changes only after its first hello.
func restartBesidePeerThatWasAlone(t *testing.T) {
	needs.Declare(t)
	pops := planSite(t, 2)
	current, stale := pops[0], pops[1]
	current.Start(t)
	addOpenSite(t, current)
	stale.Start(t)
	harness.WaitForMesh(t, pops...)
	harness.StopAll(t, pops...)
	current.Start(t)
	addPassword(t, current)

	waitUntilGuarded := askWithoutPassword(t, stale)
	stale.Launch(t)
	waitUntilGuarded()
}

// planSlowSite is planSite with a link on which manyRows take so long that the test can act in between.
func planSlowSite(t *testing.T, n, from, to int) (pops []*harness.POP, speedUp func()) {
	if harness.RaceDetector {
		t.Skip("with the race detector, a change among manyRows can take longer than the 10 s that a command waits")
	}
	pops, network := planSite(t, n), harness.NewLoopback(t, 1, false)
	for _, p := range pops {
		network.Place(p)
		p.Env = append(p.Env, "EDGEPROXY_PROXY_PROTOCOL=off", "EDGEPROXY_APP=web", "EDGEPROXY_LISTEN_ADDR="+harness.FreeAddress(t))
	}
	setRate := func(rate int) { _ = network.Change(from, to, func(l *harness.Link) { l.Rate = rate }) } // cannot fail on loopback
	setRate(200_000)
	return pops, func() { setRate(0) }
}

func waitForFirstPart(t *testing.T, p *harness.POP) {
	p.WaitFor(t, func() error { return p.CheckQuery(t, "SELECT count(*) > 5000 FROM backends", "1") })
}

// TestFirstSyncInParts: the backend arrives long before the password, and the sender and the new POP are
// killed in between. Another new POP has the first as its seed.
func TestFirstSyncInParts(t *testing.T) {
	needs.Declare(t, needs.Time)
	pops, speedUp := planSlowSite(t, 3, 0, 1)
	seed, joining, next := pops[0], pops[1], pops[2]
	seed.Start(t)
	addOpenSite(t, seed)
	seed.SQL(t, manyRows)
	closeSite(t, seed)

	first, second := askWithoutPassword(t, joining), askWithoutPassword(t, next)
	joining.Launch(t)
	joining.WaitFor(t, func() error { return joining.CheckNotReady("catching up", seed.Node) })
	waitForFirstPart(t, joining)
	joining.Kill(t)
	seed.Kill(t)
	speedUp()
	next.SetEnv("EDGEPROXY_JOIN", joining.Gossip)
	for _, p := range []*harness.POP{joining, next} {
		p.Launch(t)
		p.WaitFor(t, func() error { return p.CheckNotReady("may be incomplete") })
	}
	seed.Launch(t)
	first()
	second()
	if _, err := os.Stat(joining.DB + ".partial"); err == nil {
		t.Error("the rows still count as incomplete")
	}
}

// TestFirstSyncOfPOPThatServes: rows that arrive in parts take effect together.
func TestFirstSyncOfPOPThatServes(t *testing.T) {
	needs.Declare(t, needs.Time)
	pops, speedUp := planSlowSite(t, 2, 1, 0)
	serving, sender := pops[0], pops[1]
	sender.SetEnv("EDGEPROXY_JOIN", "")
	harness.StartAll(t, pops...)
	addOpenSite(t, sender)
	sender.SQL(t, manyRows)
	closeSite(t, sender)
	sender.Stop(t)

	waitUntilGuarded := askWithoutPassword(t, serving)
	sender.SetEnv("EDGEPROXY_JOIN", serving.Gossip)
	sender.Launch(t)
	waitForFirstPart(t, serving)
	sender.Signal(t, syscall.SIGSTOP)
	_, _, refusal := serving.Run(t, "pop", "upgrade")
	sender.Signal(t, syscall.SIGCONT)
	speedUp()
	harness.ExpectWords(t, refusal, "receiving")
	waitUntilGuarded()
}

// startNewPOPsTogether: empty POPs that have each other as seeds do not wait 30 seconds for rows.
func startNewPOPsTogether(t *testing.T) {
	needs.Declare(t)
	pops := planSite(t, 3)
	for i, p := range pops {
		p.SetEnv("EDGEPROXY_JOIN", pops[(i+1)%3].Setting("EDGEPROXY_GOSSIP_ADDR"))
	}
	began := time.Now()
	harness.StartAll(t, pops...)
	if took := time.Since(began); took > 20*time.Second {
		t.Errorf("they were ready after %s", took)
	}
}
