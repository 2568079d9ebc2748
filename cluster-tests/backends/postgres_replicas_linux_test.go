package backends

import (
	"fmt"
	"io"
	"net/http"
	"net/http/cookiejar"
	"os/exec"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/edgeproxy/edgeproxy/cluster-tests/internal/harness"
	"github.com/edgeproxy/edgeproxy/internal/testkit/needs"
)

// dbMachine is a machine of the guide to PostgreSQL. It has a POP, a database server, Patroni's check and a web app.
type dbMachine struct {
	name string
	dir  string // has the server's socket and its directory data
	site string // the URL of the web app at the machine's POP

	isPrimary atomic.Bool // for the check; to start psql for each one can take longer than its timeout
}

func (m *dbMachine) query(sql string) (string, error) {
	out, err := exec.Command(postgresProgram("psql"), "-XAtq", "-h", m.dir, "-U", "app", "-c", sql, "postgres").CombinedOutput()
	if err != nil {
		return "", fmt.Errorf("%s: %w: %s", m.name, err, out)
	}
	return strings.TrimSpace(string(out)), nil
}

func (m *dbMachine) mustQuery(t *testing.T, sql string) {
	t.Helper()
	if _, err := m.query(sql); err != nil {
		t.Fatal(err)
	}
}

// run runs a program of PostgreSQL on the machine's data.
func (m *dbMachine) run(t *testing.T, program string, args ...string) {
	t.Helper()
	if out, err := asNobody(m.dir, postgresProgram(program), append(args, "-D", "data")...).CombinedOutput(); err != nil {
		t.Fatalf("%s: %v: %s", program, err, out)
	}
}

func (m *dbMachine) startDatabase(t *testing.T) {
	harness.StartServer(t, asNobody(m.dir, postgresProgram("postgres"), "-D", "data", "-k", m.dir, "-h", "", "-F"))
	harness.Eventually(t, harness.StartupTimeout, func() error { _, err := m.query("SELECT 1"); return err })
}

// checkPrimary responds as Patroni does at /primary.
func (m *dbMachine) checkPrimary(w http.ResponseWriter, _ *http.Request) {
	if !m.isPrimary.Load() {
		w.WriteHeader(http.StatusServiceUnavailable)
	}
}

// serveNotes adds a note for a POST, and responds with the number of notes. It knows only the database of its own machine.
func (m *dbMachine) serveNotes(w http.ResponseWriter, r *http.Request) {
	sql := "SELECT count(*) FROM notes"
	if r.Method == http.MethodPost {
		sql = "INSERT INTO notes VALUES (1); " + sql
		w.Header().Set("Set-Cookie", "wrote=1; Path=/") // without Max-Age, so that the machine's speed decides nothing
	}
	count, err := m.query(sql)
	if err != nil {
		http.Error(w, err.Error(), http.StatusInternalServerError)
		return
	}
	fmt.Fprintf(w, "%s has %s", m.name, count)
}

// check returns an error unless a browser gets this text through the machine's POP.
func (m *dbMachine) check(browser *http.Client, method, want string) error {
	req, _ := http.NewRequest(method, m.site, nil)
	res, err := browser.Do(req)
	if err != nil {
		return err
	}
	defer res.Body.Close()
	if text, _ := io.ReadAll(res.Body); string(text) != want {
		return fmt.Errorf("a %s at %s gets %s %q, want %q", method, m.name, res.Status, text, want)
	}
	return nil
}

func (m *dbMachine) expect(t *testing.T, browser *http.Client, method, want string) {
	t.Helper()
	if err := m.check(browser, method, want); err != nil {
		t.Fatal(err)
	}
}

func serveIn(t *testing.T, namespace, addr string, handler http.HandlerFunc) {
	ln, err := harness.ListenIn(namespace, addr)
	if err != nil {
		t.Fatal(err)
	}
	server := &http.Server{Handler: handler}
	go func() { _ = server.Serve(ln) }()
	t.Cleanup(func() { server.Close() })
}

func newBrowser(t *testing.T) *http.Client {
	jar, _ := cookiejar.New(nil) // it fails only for options
	browser := &http.Client{Jar: jar, Transport: new(http.Transport), Timeout: harness.WaitTimeout}
	t.Cleanup(browser.CloseIdleConnections)
	return browser
}

// TestReplicasGuide runs the guide's section on a web app beside each server, with a streaming replica and a switchover.
// The replica pauses its replay, so it lags for as long as the test needs.
func TestReplicasGuide(t *testing.T) {
	needs.Declare(t, needs.Root, needs.Debian("postgresql"))
	mesh, network := harness.NewNetMesh(t, 2)
	eu, us := &dbMachine{name: "eu", dir: ownedDir(t)}, &dbMachine{name: "us", dir: ownedDir(t)}
	eu.run(t, "initdb", "-U", "app", "--auth=trust", "--no-sync")
	eu.startDatabase(t)
	eu.isPrimary.Store(true)
	eu.mustQuery(t, "CREATE TABLE notes (n int)")
	us.run(t, "pg_basebackup", "-h", eu.dir, "-U", "app", "--write-recovery-conf", "--checkpoint=fast", "--no-sync")
	us.startDatabase(t)

	pops := map[string]*harness.POP{"eu": mesh.POPs[0], "us": mesh.POPs[1]}
	pops["eu"].MustRun(t, "service", "add", "example-com", "--http", "--mode", "tcp", "--listen", ":8000")
	for i, m := range []*dbMachine{eu, us} {
		m.site = "http://" + network.Addr(i) + ":8000/"
		serveIn(t, pops[m.name].Netns, "127.0.0.1:8008", m.checkPrimary)
		serveIn(t, pops[m.name].Netns, "127.0.0.1:3000", m.serveNotes)
		pops[m.name].MustRun(t, "backend", "add", "example-com-"+m.name, "--app", "example-com", "--addr", "127.0.0.1:3000")
	}
	for _, step := range harness.ReadSteps(t, "guides/postgresql.md", "A web app beside each replica") {
		words, err := harness.RunTool(harness.WaitTimeout, "", "sh", "-c", strings.Replace(step.Command, "sudo edgeproxy", `printf '%s\n'`, 1))
		if err != nil {
			t.Fatal(err)
		}
		pops[step.Machine].MustRun(t, strings.Split(strings.TrimSpace(words), "\n")...)
	}

	expectWrite := func(primary, replica *dbMachine, notes int) {
		t.Helper()
		harness.WaitForStateOnAll(t, harness.WaitTimeout, mesh.POPs, "writer-"+primary.name, "up")
		harness.WaitForStateOnAll(t, harness.WaitTimeout, mesh.POPs, "writer-"+replica.name, "down")
		replica.mustQuery(t, "SELECT pg_wal_replay_pause()")
		harness.Eventually(t, harness.WaitTimeout, func() error {
			state, err := replica.query("SELECT pg_get_wal_replay_pause_state()")
			if err == nil && state != "paused" {
				err = fmt.Errorf("the replica's state is %q", state)
			}
			return err
		})
		author, reader, written := newBrowser(t), newBrowser(t), fmt.Sprint(primary.name, " has ", notes)
		replica.expect(t, author, http.MethodPost, written)
		replica.expect(t, author, http.MethodGet, written)
		replica.expect(t, reader, http.MethodGet, fmt.Sprint(replica.name, " has ", notes-1))
		replica.mustQuery(t, "SELECT pg_wal_replay_resume()")
		harness.Eventually(t, harness.WaitTimeout, func() error {
			return replica.check(reader, http.MethodGet, fmt.Sprint(replica.name, " has ", notes))
		})
	}
	expectWrite(eu, us, 1)

	eu.mustQuery(t, fmt.Sprintf("ALTER SYSTEM SET primary_conninfo = 'host=%s user=app'", us.dir))
	eu.isPrimary.Store(false)
	eu.run(t, "pg_ctl", "stop", "--mode=fast")
	us.mustQuery(t, "SELECT pg_promote()")
	us.isPrimary.Store(true)
	harness.Overwrite(t, eu.dir+"/data/standby.signal", nil)
	harness.MustRunTool(t, "chown", "--reference", eu.dir, eu.dir+"/data/standby.signal")
	eu.startDatabase(t)
	expectWrite(us, eu, 2)
}
