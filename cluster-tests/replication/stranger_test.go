package replication

import (
	"strings"
	"testing"

	"github.com/edgeproxy/edgeproxy/api"
	"github.com/edgeproxy/edgeproxy/cluster-tests/internal/harness"
	"github.com/edgeproxy/edgeproxy/internal/testkit/needs"
)

// TestWrongKey: a POP with another cluster key, or with none, does not get into
// a mesh. Neither side gets the other's members or rows.
func TestWrongKey(t *testing.T) {
	needs.Declare(t, needs.Time)
	m := harness.NewMesh(t, 2)
	m.AddRows(t, m.POPs[0], "ours")
	for name, env := range map[string][]string{
		"another key": {"EDGEPROXY_CLUSTER_KEY=" + harness.NewKey()},
		"no key":      {"EDGEPROXY_CLUSTER_KEY=", "EDGEPROXY_INSECURE=true"},
	} {
		t.Run(name, func(t *testing.T) {
			needs.Declare(t)
			s := harness.NewPOP(t, append([]string{"EDGEPROXY_JOIN=" + m.SeedAddr()}, env...)...)
			s.Seed(t, harness.BackendRow("theirs", "sa", harness.RefusingAddr(t)))
			s.Start(t) // it has rows, and serves them
			s.ExpectLog(t, `"level":"warn"`, "waiting to join", m.SeedAddr(), "key")
			m.POPs[0].ExpectLog(t, `"level":"warn"`, "no installed keys could decrypt")
			if st := s.Status(t); !strings.Contains(st.Waiting, m.SeedAddr()) {
				t.Errorf("status of the stranger waits for %q", st.Waiting)
			}
			if err := s.CheckAlone(); err != nil {
				t.Error(err)
			}
			harness.WaitForMesh(t, m.POPs...)
			for _, p := range m.POPs {
				if members, err := harness.GetJSON[[]api.Member](p, "members"); err != nil || len(members) != 2 {
					t.Errorf("%s has %d members, %v", p.Node, len(members), err)
				}
				harness.ExpectLines(t, "the rows of "+p.Node, p.SQL(t, "SELECT id FROM backends"), "ours")
			}
			harness.ExpectLines(t, "the stranger's rows", s.SQL(t, "SELECT id FROM backends"), "theirs")
			for _, secret := range []string{m.Key, s.Setting("EDGEPROXY_CLUSTER_KEY"), m.POPs[0].Node, m.POPs[1].Node} {
				if secret != "" && strings.Contains(s.Log.String(), secret) {
					t.Errorf("the stranger's log holds %q", secret)
				}
			}
		})
	}
}

// TestTwin: a second POP with the node id of a live one exits with an error
// that names the id. The first one goes on undisturbed.
func TestTwin(t *testing.T) {
	needs.Declare(t, needs.Time)
	m := harness.PlanMesh(t, 2)
	m.POPs[1].SetEnv("EDGEPROXY_NODE_ID", "us-east")
	m.Start(t)
	m.AddRows(t, m.POPs[1], "ours")
	open := m.POPs[1].PopFile

	twin := m.Add(t, "EDGEPROXY_NODE_ID=us-east")
	m.POPs = m.POPs[:2]
	twin.Launch(t)
	if code := twin.Wait(t, harness.WaitTimeout); code != 1 {
		t.Errorf("the second us-east ended with %d, want 1", code)
	}
	twin.ExpectLog(t, "edgeproxy: ", "us-east", "another live POP", "EDGEPROXY_NODE_ID")
	if err := m.POPs[1].FindAddresses(); err != nil || m.POPs[1].PopFile != open {
		t.Errorf("the first us-east: %v, %+v", err, m.POPs[1].PopFile)
	}
	harness.WaitForMesh(t, m.POPs...)
	harness.WaitForEqualRows(t, harness.ConvergeTimeout, m.POPs...)
	harness.CheckReplication(t, "after", m.POPs...)
}

// TestTakenOver: a new machine with the name of a POP that is down has another
// key. It is refused, with its name in the log, until "pop forget" removes
// the old POP.
func TestTakenOver(t *testing.T) {
	needs.Declare(t, needs.Time)
	m := harness.PlanMesh(t, 3)
	m.POPs[2].SetEnv("EDGEPROXY_NODE_ID", "eu-west")
	m.Start(t)
	m.AddRows(t, m.POPs[0], "ours")
	harness.WaitForResult(t, "SELECT count(*) FROM pop_keys", "3", m.POPs...)
	m.POPs[2].Kill(t)
	m.POPs = m.POPs[:2]
	waitForMember(t, "eu-west", "failed", m.POPs...)

	other := m.Add(t, "EDGEPROXY_NODE_ID=eu-west")
	m.POPs = m.POPs[:2]
	other.Seed(t, harness.BackendRow("theirs", "sa", harness.RefusingAddr(t)))
	other.Launch(t)
	other.ExpectLog(t, "another key")
	for _, p := range m.POPs {
		p.ExpectLog(t, "eu-west", "another key", "pop forget")
		harness.ExpectLines(t, "the rows of "+p.Node, p.SQL(t, "SELECT id FROM backends"), "ours")
	}
	harness.ExpectLines(t, "its rows", other.SQL(t, "SELECT id FROM backends"), "theirs")

	// The log says to run "pop forget". The mesh may refuse that while the
	// new POP runs, because the name is alive; then the new POP is stopped
	// first.
	code, _, errs := m.POPs[0].Run(t, "pop", "forget", "eu-west")
	if code != 0 {
		t.Logf("while the other one runs: members forget: %d %s", code, errs)
		other.Kill(t)
		harness.Eventually(t, harness.WaitTimeout, func() error { return m.POPs[0].RunCommand("pop", "forget", "eu-west") })
		other.Launch(t)
	}
	m.POPs = append(m.POPs, other)
	other.WaitFor(t, func() error { return nil })
	harness.WaitForMesh(t, m.POPs...)
	harness.WaitForResult(t, "SELECT id FROM backends ORDER BY id", "ours\ntheirs", m.POPs...)
	harness.CheckReplication(t, "after", m.POPs...)
}
