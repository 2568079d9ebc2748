package replication

import (
	"context"
	"encoding/json"
	"fmt"
	"os"
	"slices"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/api"
	"github.com/edgeproxy/edgeproxy/cluster-tests/internal/harness"
	"github.com/edgeproxy/edgeproxy/internal/testkit/needs"
)

// mustExpel runs "pop expel" until it succeeds, and returns its answer.
func mustExpel(t *testing.T, on *harness.POP, name string) (done api.Expulsion) {
	t.Helper()
	harness.Eventually(t, harness.WaitTimeout, func() error {
		code, out, errs := on.Run(t, "pop", "expel", name, "--yes", "--json")
		if code != 0 {
			t.Logf("a run of pop expel has failed: %s", errs)
			return fmt.Errorf("pop expel: %s", errs)
		}
		return json.Unmarshal([]byte(out), &done)
	})
	return done
}

// checkShutOut checks what must hold as soon as "pop expel" has returned, and that it still holds after
// the expelled POP has written a row and started again.
func checkShutOut(t *testing.T, done api.Expulsion, thief *harness.POP, staying ...*harness.POP) {
	t.Helper()
	for _, p := range staying {
		if keys, err := p.ClusterKeys(); err != nil || len(keys) != 1 || !keys[done.KeyID].Primary {
			t.Errorf("%s accepts %+v, %v; want only %s", p.Node, keys, err, done.KeyID)
		}
		if rows := p.SQL(t, "SELECT node FROM pop_keys UNION SELECT node FROM wg_pops"); strings.Contains(rows, thief.Node) {
			t.Errorf("%s still has rows of %s", p.Node, thief.Node)
		}
	}
	thief.SQL(t, harness.InsertSQL(harness.BackendRow("stolen", "sa", harness.RefusingAddr(t))))
	thief.Kill(t)
	thief.Launch(t)
	thief.ExpectLog(t, "accepts none of this POP's cluster keys")
	staying[0].SQL(t, "INSERT INTO dns_records VALUES ('later', 'later.example.com', 'TXT', 'secret')")
	harness.WaitForResult(t, "SELECT count(*) FROM dns_records WHERE id = 'later'", "1", staying...)
	harness.WaitForMesh(t, staying...)
	harness.WaitForResult(t, "SELECT count(*) FROM backends WHERE id = 'stolen'", "0", staying...)
	if got := thief.SQL(t, "SELECT count(*) FROM dns_records"); strings.TrimSpace(got) != "0" {
		t.Errorf("the expelled POP got a new row")
	}
	secret := strings.TrimSpace(staying[0].MustRun(t, "keys", "show"))
	for _, suffix := range []string{".keys", ".keys.next"} {
		if file, _ := os.ReadFile(thief.DB + suffix); strings.Contains(string(file), secret) {
			t.Errorf("the expelled POP has the new key in %s", suffix)
		}
	}
	for _, p := range staying {
		if strings.Contains(p.Log.String(), secret) {
			t.Errorf("the new key is in the log of %s", p.Node)
		}
	}
}

// addAppAt adds a backend that only one POP reaches, and waits until the clients of all get it.
func addAppAt(t *testing.T, at *harness.POP, all ...*harness.POP) {
	t.Helper()
	at.MustRun(t, "backend", "add", "app", "--region", "us", "--addr", harness.StartBackend(t, "app", "us").Addr.String())
	for _, p := range all {
		p.WaitFor(t, func() error { return p.CheckBackend("", "app") })
	}
}

// keepClientsComing connects clients to the POPs, and keeps one connection to each, until stop is called.
// The test fails if a client does.
func keepClientsComing(t *testing.T, pops ...*harness.POP) (stop func()) {
	ctx, cancel := context.WithCancel(t.Context())
	var clients sync.WaitGroup
	for _, p := range pops {
		lasting := p.ConnectToBackend(t, "")
		clients.Go(func() {
			defer lasting.Close()
			for harness.WaitUntil(ctx, time.Now().Add(25*time.Millisecond)) {
				if err := p.CheckBackend("", "app"); err != nil {
					t.Errorf("a new client of %s: %v", p.Node, err)
					return
				}
				if err := lasting.Echo("still there?"); err != nil {
					t.Errorf("an open connection of %s: %v", p.Node, err)
					return
				}
			}
		})
	}
	stop = func() { cancel(); clients.Wait() }
	t.Cleanup(stop)
	return stop
}

// TestExpel: in a mesh of four under traffic, the expelled POP runs on and gets nothing. A new machine can
// take its name.
func TestExpel(t *testing.T) {
	needs.Declare(t, needs.Stopwatch, needs.Time)
	m := harness.PlanMesh(t, 4, "EDGEPROXY_WG=netstack", harness.WithDNS, harness.LongConnectTimeout)
	for _, p := range m.POPs {
		p.SetEnv("EDGEPROXY_WG_PORT", strconv.Itoa(harness.FreeUDP(t)))
	}
	m.Start(t)
	staying, thief := m.POPs[:3:3], m.POPs[3]
	addAppAt(t, staying[1], m.POPs...)
	harness.WaitForResult(t, "SELECT count(*) FROM wg_pops", "4", m.POPs...)
	thief.MustRun(t, "keys", "add", harness.NewKey())
	linked := thief.ConnectToBackend(t, "")
	stop := keepClientsComing(t, staying...)

	done := mustExpel(t, staying[0], thief.Node)
	for i, p := range staying {
		own := strings.Fields(p.MustRun(t, "pop", "fingerprint"))[1]
		if !slices.ContainsFunc(done.Staying, func(s api.ProvedPOP) bool { return s.Node == p.Node && s.Fingerprint == own }) {
			t.Errorf("%s has the fingerprint %s, the answer has %+v", p.Node, own, done.Staying)
		}
		for _, command := range [][]string{{"wg", "status"}, {"dns", "query", "pops.internal", "TXT"}} {
			harness.Eventually(t, harness.TimeLimit(t, 2*time.Second), func() error {
				if out := p.MustRun(t, append(command, "--json")...); strings.Contains(out, thief.Node) || !strings.Contains(out, staying[(i+1)%3].Node) {
					return fmt.Errorf("%s on %s: %s", command, p.Node, out)
				}
				return nil
			})
		}
	}
	if err := linked.Echo("still there?"); err == nil {
		t.Error("the expelled POP's link is still open")
	}
	if err := thief.CheckBackend("", "app"); err == nil {
		t.Error("the expelled POP gets a new link")
	}
	checkShutOut(t, done, thief, staying...)
	if again := mustExpel(t, staying[0], thief.Node); again.KeyID == done.KeyID {
		t.Error("a second expulsion of the same name has kept the cluster key")
	}
	stop()

	thief.Kill(t)
	m.POPs, m.Key = staying, strings.TrimSpace(staying[2].MustRun(t, "keys", "show"))
	waitForMember(t, thief.Node, "", staying...)
	m.Add(t, "EDGEPROXY_NODE_ID="+thief.Node).Start(t)
	staying[2].Stop(t) // its settings have the old key
	staying[2].Start(t)
	harness.WaitForMesh(t, m.POPs...)
	harness.WaitForEqualRows(t, harness.ConvergeTimeout, m.POPs...)
}

// TestExpelSurvivesKill: whenever the expelling POP is killed, the others keep serving, and the same command
// completes the expulsion. A stopped POP holds the command at a step.
func TestExpelSurvivesKill(t *testing.T) {
	needs.Declare(t, needs.Time)
	for _, moment := range []struct {
		name, logged string // by the expelling POP or the one with the app
		hold         bool
	}{
		{"cutting off", `"step":"cut-off"`, true},
		{"staging", `"step":"stage"`, false},
		{"switching", "cluster keys changed", false},
		{"finishing", "POPs expelled", false},
	} {
		t.Run(moment.name, func(t *testing.T) {
			needs.Declare(t)
			m := harness.NewMesh(t, 4, harness.LongConnectTimeout)
			leader, withApp, third, thief := m.POPs[0], m.POPs[1], m.POPs[2], m.POPs[3]
			addAppAt(t, withApp, m.POPs...)
			clients := []*harness.POP{withApp, third}
			if moment.hold {
				clients = clients[:1]
				third.Signal(t, syscall.SIGSTOP)
			}
			stop := keepClientsComing(t, clients...)
			command := leader.Command("pop", "expel", thief.Node, "--yes")
			if err := command.Start(); err != nil {
				t.Fatal(err)
			}
			for deadline := time.Now().Add(harness.WaitTimeout); !strings.Contains(leader.Log.String()+withApp.Log.String(), moment.logged); {
				if time.Now().After(deadline) { // Eventually would check too rarely
					t.Fatalf("no POP logs %s", moment.logged)
				}
				<-time.After(100 * time.Microsecond)
			}
			leader.Kill(t)
			t.Logf("the first command: %v", command.Wait())
			third.Signal(t, syscall.SIGCONT)
			leader.Start(t)
			checkShutOut(t, mustExpel(t, leader, thief.Node), thief, leader, withApp, third)
			stop()
		})
	}
}

// TestExpelHub: the command also works if it reaches the other POPs only through the expelled one.
// The POPs have one second for that.
func TestExpelHub(t *testing.T) {
	needs.Declare(t, needs.Quiet)
	m := harness.PlanMesh(t, 4, "EDGEPROXY_WG=netstack", "EDGEPROXY_SYNC_OVER=overlay", "EDGEPROXY_WG_TOPOLOGY=hub-spoke", "EDGEPROXY_WG_HUBS=hub")
	for i, name := range []string{"hub", "spoke-1", "spoke-2", "spoke-3"} {
		m.POPs[i].SetEnv("EDGEPROXY_NODE_ID", name)
		m.POPs[i].SetEnv("EDGEPROXY_WG_PORT", strconv.Itoa(harness.FreeUDP(t)))
	}
	m.Start(t)
	m.POPs[2].MustRun(t, "pop", "expel", "hub", "--yes")
	harness.WaitForMesh(t, m.POPs[1:]...)
	harness.CheckReplication(t, "afterwards", m.POPs[1:]...)
}

// TestExpelOutlastsLostConnection: a POP that answers no call for some seconds after the confirmation still gets the key.
func TestExpelOutlastsLostConnection(t *testing.T) {
	needs.Declare(t, needs.Time)
	const longerThanAHandshake = 6 * time.Second
	m := harness.NewMesh(t, 3)
	first, silent, thief := m.POPs[0], m.POPs[1], m.POPs[2]
	done := harness.WithAPIClient(t, first, func(ctx context.Context, c *api.Client) (api.Expulsion, error) {
		plan, err := c.CutOff(ctx, []string{thief.Node})
		if err != nil {
			return plan, err
		}
		silent.Signal(t, syscall.SIGSTOP)
		time.AfterFunc(longerThanAHandshake, func() { _ = silent.Cmd.Process.Signal(syscall.SIGCONT) })
		return c.Expel(ctx, plan)
	})
	harness.WaitForMesh(t, first, silent)
	checkShutOut(t, done, thief, first, silent)
}

// TestExpelWithAbsentPOP: a POP that was off has no key afterwards, and is back once its settings have the new one.
func TestExpelWithAbsentPOP(t *testing.T) {
	needs.Declare(t, needs.Time)
	m := harness.NewMesh(t, 3)
	first, off, thief := m.POPs[0], m.POPs[1], m.POPs[2]
	off.Kill(t)
	done := mustExpel(t, first, thief.Node)
	if !slices.Equal(done.Absent, []string{off.Node}) || len(done.Staying) != 1 {
		t.Errorf("%+v, want %s absent", done, off.Node)
	}
	off.SetEnv("EDGEPROXY_CLUSTER_KEY", strings.TrimSpace(first.MustRun(t, "keys", "show")))
	off.Start(t)
	harness.WaitForMesh(t, first, off)
	checkShutOut(t, done, thief, first, off)
}

// TestExpelBesideTheLastRelease: a POP of the last release that stays gets the new key.
func TestExpelBesideTheLastRelease(t *testing.T) {
	needs.Declare(t, needs.Time)
	m := harness.PlanMesh(t, 3)
	today, older, thief := m.POPs[0], m.POPs[1], m.POPs[2]
	older.Program = harness.BuildLastRelease(t)
	thief.Program = older.Program
	m.Start(t)
	checkShutOut(t, mustExpel(t, today, thief.Node), thief, today, older)
}

// TestExpelChecksKeys: only the confirmed keys get the secret, and they replace those in pop_keys. A mistaken
// command changes nothing.
func TestExpelChecksKeys(t *testing.T) {
	needs.Declare(t, needs.Time)
	m := harness.NewMesh(t, 3)
	first, second, thief := m.POPs[0], m.POPs[1], m.POPs[2]
	for want, args := range map[string][]string{"itself": {first.Node, "--yes"}, "typo": {"typo", "--yes"}, "--yes": {thief.Node}} {
		if code, _, errs := first.Run(t, append([]string{"pop", "expel"}, args...)...); code == 0 || !strings.Contains(errs, want) {
			t.Errorf("%s: exit %d: %s", args, code, errs)
		}
	}
	harness.WaitForResult(t, "SELECT count(*) FROM pop_keys", "3", m.POPs...)
	pinned := fmt.Sprintf("SELECT public_key FROM pop_keys WHERE node = '%s'", second.Node)
	right, wrong := strings.TrimSpace(first.SQL(t, pinned)), strings.TrimRight(harness.NewKey(), "=")
	thief.SQL(t, fmt.Sprintf("UPDATE pop_keys SET public_key = '%s' WHERE node = '%s'", wrong, second.Node))
	harness.WaitForResult(t, pinned, wrong, m.POPs...)

	var plan api.Expulsion
	var theirs *api.ProvedPOP
	first.WaitFor(t, func() error {
		plan = harness.WithAPIClient(t, first, func(ctx context.Context, c *api.Client) (api.Expulsion, error) {
			return c.CutOff(ctx, []string{thief.Node})
		})
		theirs = &plan.Staying[slices.IndexFunc(plan.Staying, func(p api.ProvedPOP) bool { return p.Node == second.Node })]
		if theirs.PublicKey != right || theirs.Doubt == "" {
			return fmt.Errorf("%+v, want the key %s and a doubt", theirs, right)
		}
		return nil
	})
	if code, _, errs := first.Run(t, "pop", "expel", thief.Node, "--yes"); code == 0 || !strings.Contains(errs, "pop_keys") {
		t.Errorf("--yes in spite of a doubt: exit %d: %s", code, errs)
	}
	if out := second.MustRun(t, "status"); !strings.Contains(out, "edgeproxy pop expel "+thief.Node) {
		t.Errorf("status does not show the incomplete expulsion: %s", out)
	}
	confirm := func(key string) harness.HTTPResponse {
		theirs.PublicKey = key
		body, _ := json.Marshal(plan)
		return first.MustRequest(t, "POST", "/api/v1/expel", string(body))
	}
	if r := confirm(wrong); r.Code == 200 || !strings.Contains(r.Body, "not the key that you confirmed") {
		t.Errorf("with a key that %s does not have: %+v", second.Node, r)
	}
	if r := confirm(right); r.Code != 200 {
		t.Fatalf("%+v", r)
	}
	harness.WaitForResult(t, pinned, right, first, second)
	harness.WaitForResult(t, "SELECT count(*) FROM pop_keys", "2", first, second)
}
