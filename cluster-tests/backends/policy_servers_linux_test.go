package backends

import (
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/cluster-tests/internal/harness"
	"github.com/edgeproxy/edgeproxy/internal/testkit/needs"
)

// TestPolicyPowerLoss: a query to a primary whose machine drops all packets fails within a minute, with the
// default intervals. The machine has a POP too.
func TestPolicyPowerLoss(t *testing.T) {
	needs.Declare(t, needs.Stopwatch, needs.Root)
	for _, name := range []string{"direct", "through its POP"} {
		t.Run(name, func(t *testing.T) {
			needs.Declare(t)
			m, network := harness.NewNetMesh(t, 2)
			host := map[bool]string{true: network.Addr(1), false: "127.0.0.1"}[name == "direct"]
			ln, err := harness.ListenIn(m.POPs[1].Netns, host+":0")
			if err != nil {
				t.Fatal(err)
			}
			m.POPs[1].MustRun(t, "service", "add", "db", "--checks", "primary")
			m.POPs[1].MustRun(t, "backend", "add", "db-1", "--app", "db", "--region", "us", "--addr", harness.ServeBackend(t, "db-1", "us", ln).Addr.String(), "--wait", "30s")
			busy, idle := m.POPs[0].ConnectToBackend(t, ""), m.POPs[0].ConnectToBackend(t, "")
			network.Cut(t, []int{0}, []int{1})
			began := time.Now()
			fmt.Fprintln(busy, "SELECT 1")
			expectCut(t, busy, harness.TimeLimit(t, 50*time.Second))
			expectCut(t, idle, harness.TimeLimit(t, 50*time.Second)-time.Since(began))
			t.Logf("the query failed after %v", time.Since(began))
			network.Heal(t)
		})
	}
}

// TestPolicyRollingRestart restarts three nginx in turn with --wait, under wrk at each of three POPs.
func TestPolicyRollingRestart(t *testing.T) {
	needs.Declare(t, needs.Root, needs.Debian("nginx-light", "wrk"))
	m, network := harness.NewNetMesh(t, 3, "EDGEPROXY_LOG_LEVEL=info")
	p := m.POPs[0]
	p.MustRun(t, "service", "add", "web", "--http", "--mode", "tcp", "--listen", ":8000", "--to", "web", "--health-check", "http")
	p.MustRun(t, "service", "add", "relayed", "--listen", ":8001", "--to", "web")
	dir, servers := t.TempDir(), map[string]*exec.Cmd{}
	start := func(id string) {
		servers[id] = exec.Command("nginx", "-e", "stderr", "-c", filepath.Join(dir, id))
		harness.StartServer(t, servers[id])
	}
	for i := range 3 {
		id, addr := fmt.Sprint("web-", i), fmt.Sprintf("%s:%d", network.HostAddr(), 9000+i)
		harness.Overwrite(t, filepath.Join(dir, id), fmt.Appendf(nil, `daemon off; master_process off; pid %s/%s.pid; events {}
			http { access_log off; server { listen %s; location / { return 200 ok; } } }`, dir, id, addr))
		start(id)
		p.MustRun(t, "backend", "add", id, "--app", "web", "--region", []string{"sa", "us", "eu"}[i], "--addr", addr, "--wait", "30s")
	}
	// A POST is never repeated, so a request that meets a restart fails.
	harness.Overwrite(t, dir+"/post.lua", []byte(`wrk.method = "POST"; wrk.body = "x"; function delay() return 20 end`))
	var loads []*exec.Cmd
	for i := range m.POPs {
		for port, header := range map[string]string{"8000": "Connection: keep-alive", "8001": "Connection: close"} {
			harness.WaitForListener(t, network.Addr(i)+":"+port)
			wrk := exec.CommandContext(t.Context(), "wrk", "-t1", "-c4", "-d10m", "--timeout", "60s", "-s", dir+"/post.lua", "-H", header, "http://"+network.Addr(i)+":"+port+"/")
			wrk.Stdout = new(strings.Builder)
			if err := wrk.Start(); err != nil {
				t.Fatal(err)
			}
			loads = append(loads, wrk)
		}
	}
	for i := range 6 {
		id, at := fmt.Sprint("web-", i%3), m.POPs[(i+1)%3]
		p.WaitFor(t, func() error {
			if b, err := p.BackendInfo(id); err != nil || b.Connections == 0 {
				return fmt.Errorf("%s has no clients: %v", id, err)
			}
			return nil
		})
		at.MustRun(t, "backend", "drain", id, "--wait", "30s")
		_ = servers[id].Process.Kill()
		harness.WaitForNoListener(t, fmt.Sprintf("%s:%d", network.HostAddr(), 9000+i%3))
		start(id)
		at.MustRun(t, "backend", "enable", id, "--wait", "30s")
	}
	for _, wrk := range loads {
		_ = wrk.Process.Signal(os.Interrupt)
		err, out := wrk.Wait(), fmt.Sprint(wrk.Stdout)
		t.Log(harness.LinesWith(out, "requests in"))
		if err != nil || !strings.Contains(out, "requests in") || strings.Contains(out, " 0 requests in") || strings.Contains(out, "Socket errors") || strings.Contains(out, "Non-2xx") {
			t.Errorf("%v: %s", err, out)
		}
	}
}

var needsPatroni = needs.Debian("postgresql", "patroni", "etcd-server", "python3-etcd")

// patroni is a cluster of Patroni with one etcd. Member i has PostgreSQL at port 5440+i, and its API at 8010+i.
type patroni struct {
	t         *testing.T
	host, dir string
	members   []*exec.Cmd
}

const patroniConfig = `scope: test
name: db-%[1]d
restapi: {listen: "%[2]s:801%[1]d", connect_address: "%[2]s:801%[1]d"}
etcd3: {host: "%[2]s:2379"}
bootstrap:
  dcs: {ttl: 20, loop_wait: 2, retry_timeout: 8}
  initdb: [no-sync]
  pg_hba: [host all all all trust, host replication all all trust]
postgresql:
  listen: "%[2]s:544%[1]d"
  connect_address: "%[2]s:544%[1]d"
  data_dir: %[3]s/db-%[1]d
  bin_dir: %[4]s
  pgpass: %[3]s/pgpass-%[1]d
  basebackup: {checkpoint: fast}
  authentication: {superuser: {username: postgres}, replication: {username: replicator}}
  parameters: {unix_socket_directories: "", dynamic_shared_memory_type: mmap, fsync: "off", shared_buffers: 16MB}
`

const patroniHAProxy = `defaults
  mode tcp
  timeout connect 2s
  timeout client 1m
  timeout server 1m
listen db
  bind %[1]s:5000
  option httpchk GET /primary
  default-server inter 1s fastinter 500ms rise 2 fall 2 on-marked-down shutdown-sessions
  server db-0 %[1]s:5440 check port 8010
  server db-1 %[1]s:5441 check port 8011
  server db-2 %[1]s:5442 check port 8012
`

func startPatroni(t *testing.T, host string) *patroni {
	c := &patroni{t: t, host: host, dir: ownedDir(t)}
	harness.StartServer(t, asNobody(c.dir, "etcd", "--data-dir", "etcd", "--listen-client-urls", "http://"+host+":2379", "--advertise-client-urls", "http://"+host+":2379",
		"--listen-peer-urls", "http://"+host+":2380", "--initial-advertise-peer-urls", "http://"+host+":2380", "--initial-cluster", "default=http://"+host+":2380"))
	harness.WaitForListener(t, host+":2379")
	c.addMember("primary")
	return c
}

// addMember starts a member, and waits until it has a role.
func (c *patroni) addMember(role string) {
	i := len(c.members)
	file := fmt.Sprintf("%s/%d.yml", c.dir, i)
	if err := os.WriteFile(file, fmt.Appendf(nil, patroniConfig, i, c.host, c.dir, postgresProgram("")), 0o644); err != nil {
		c.t.Fatal(err)
	}
	// In a PID namespace of its own, the shell reaps a postmaster that has stopped. Patroni waits for that.
	// After a SIGKILL, the shell starts Patroni again as late as a slow service manager would.
	cmd := exec.Command("unshare", "--pid", "--ipc", "--fork", "--kill-child", "--mount-proc", "bash", "-c",
		`while setpriv --reuid=65534 --regid=65534 --clear-groups patroni "$0"; [ $? = 137 ]; do sleep 3; done`, file)
	cmd.Dir, c.members = c.dir, append(c.members, cmd)
	harness.StartServer(c.t, cmd)
	c.t.Cleanup(func() { c.kill(i) })
	c.waitForRole(i, role)
}

func (c *patroni) waitForRole(i int, role string) {
	harness.Eventually(c.t, 2*harness.StartupTimeout, func() error { return c.request(i, http.MethodGet, role, "") })
}

func (c *patroni) request(i int, method, path, body string) error {
	req, _ := http.NewRequestWithContext(c.t.Context(), method, fmt.Sprintf("http://%s:801%d/%s", c.host, i, path), strings.NewReader(body))
	res, err := new(http.Transport).RoundTrip(req)
	if err != nil {
		return err
	}
	defer res.Body.Close()
	if text, _ := io.ReadAll(res.Body); res.StatusCode != http.StatusOK {
		return fmt.Errorf("db-%d /%s: %s: %s", i, path, res.Status, text)
	}
	return nil
}

// kill sends SIGKILL to all processes of a member.
func (c *patroni) kill(i int) { _ = c.members[i].Process.Kill() }

func connInfo(addr string) string {
	host, port, _ := net.SplitHostPort(addr)
	return fmt.Sprintf("host=%s port=%s user=postgres dbname=postgres connect_timeout=10 sslmode=disable gssencmode=disable", host, port)
}

// sqlWriter opens one new connection after the other through a proxy, and writes a row on each.
type sqlWriter struct {
	replicas int            // connections that reached a server in recovery; read it after run has returned
	refusals map[string]int // those of them since the last write, by the port of the server

	mu      sync.Mutex
	firstAt map[string]time.Time // of a write, by the port of the server
}

func (w *sqlWriter) run(ctx context.Context, addr string, interval time.Duration) {
	for pace := time.Tick(interval); ctx.Err() == nil; <-pace {
		out, err := exec.CommandContext(ctx, postgresProgram("psql"), "-XAtq", "-c", "SELECT inet_server_port()", "-c", "INSERT INTO log VALUES (1)", connInfo(addr)).CombinedOutput()
		port, problem, _ := strings.Cut(string(out), "\n")
		if err == nil {
			w.recordWrite(port)
		} else if strings.Contains(problem, "read-only") {
			w.replicas++
			w.refusals[port]++
		}
	}
}

// recordWrite also excuses the refusals with which a new primary began. Patroni answers /primary with 200 as soon
// as it holds the lock, and promotes PostgreSQL after that.
func (w *sqlWriter) recordWrite(port string) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.firstAt[port].IsZero() {
		w.firstAt[port] = time.Now()
		w.replicas -= w.refusals[port]
	}
	clear(w.refusals)
}

// waitFor returns the time of the first write to a member.
func (w *sqlWriter) waitFor(t *testing.T, member int) (at time.Time) {
	harness.Eventually(t, 2*time.Minute, func() error {
		w.mu.Lock()
		defer w.mu.Unlock()
		if at = w.firstAt[fmt.Sprint(5440+member)]; at.IsZero() {
			return fmt.Errorf("no write has reached db-%d", member)
		}
		return nil
	})
	return at
}

// TestPolicyPatroni puts three POPs and HAProxy in front of Patroni, adds a replica, switches over and kills the
// primary. No client of a POP reaches a replica, and writes resume at most 0.5 s later than through HAProxy.
func TestPolicyPatroni(t *testing.T) {
	needs.Declare(t, needs.Variant, needs.Stopwatch, needs.Root, needsPatroni, needs.Debian("haproxy")) // on a busy machine, Patroni gives its switchover up
	m, network := harness.NewNetMesh(t, 3, "EDGEPROXY_LOG_LEVEL=info")
	host, p := network.HostAddr(), m.POPs[0]
	cluster := startPatroni(t, host)
	cluster.addMember("replica")
	p.MustRun(t, "service", "add", "db", "--listen", ":5000", "--checks", "primary")
	addBackend := func(i int, flags ...string) {
		p.MustRun(t, append([]string{"backend", "add", fmt.Sprint("db-", i), "--app", "db", "--region", []string{"sa", "us", "eu"}[i], "--addr", fmt.Sprintf("%s:544%d", host, i),
			"--health-check", fmt.Sprintf("http port=801%d path=/primary interval=1s rise=2 fall=2", i)}, flags...)...)
	}
	addBackend(0, "--wait", "30s")
	addBackend(1)
	harness.Overwrite(t, cluster.dir+"/haproxy.cfg", fmt.Appendf(nil, patroniHAProxy, host))
	harness.StartServer(t, exec.Command("haproxy", "-f", cluster.dir+"/haproxy.cfg"))
	harness.Overwrite(t, cluster.dir+"/write.sql", []byte("INSERT INTO log VALUES (0);"))
	harness.MustRunTool(t, "psql", "-Xc", "CREATE TABLE log (n int)", connInfo(network.Addr(1)+":5000"))

	ctx, cancel := context.WithCancel(t.Context())
	var clients sync.WaitGroup
	defer clients.Wait()
	defer cancel()
	interval, rate := 500*time.Millisecond, "-R5"
	if needs.IsTimed(t) {
		interval, rate = 50*time.Millisecond, "-R50"
	}
	var writers []*sqlWriter // the first one is at HAProxy
	for _, proxy := range []string{host, network.Addr(0), network.Addr(1), network.Addr(2)} {
		w := &sqlWriter{refusals: map[string]int{}, firstAt: map[string]time.Time{}}
		writers = append(writers, w)
		clients.Go(func() { w.run(ctx, proxy+":5000", interval) })
		clients.Go(func() {
			for pace := time.Tick(time.Second); ctx.Err() == nil; <-pace { // pgbench ends when it loses its server
				_ = exec.CommandContext(ctx, postgresProgram("pgbench"), "-n", "-c2", rate, "-T600", "-f", cluster.dir+"/write.sql", connInfo(proxy+":5000")).Run()
			}
		})
	}
	compare := func(event string, primary int) {
		haproxy := writers[0].waitFor(t, primary)
		for i, w := range writers[1:] {
			later := w.waitFor(t, primary).Sub(haproxy)
			if t.Logf("%s: writes resume at POP %d %+.2f s after HAProxy", event, i, later.Seconds()); later > harness.TimeLimit(t, 500*time.Millisecond) {
				t.Error("that is too late")
			}
		}
	}
	cluster.addMember("replica")
	addBackend(2)
	harness.WaitForStateOnAll(t, harness.WaitTimeout, m.POPs, "db-2", "down")
	harness.Eventually(t, harness.TimeLimit(t, 0), func() error {
		if warnings := p.Status(t).Warnings; len(warnings) > 0 {
			return fmt.Errorf("status warns about a sound cluster: %v", warnings)
		}
		return nil
	})

	if err := cluster.request(0, http.MethodPost, "switchover", `{"leader":"db-0","candidate":"db-1"}`); err != nil {
		t.Fatal(err)
	}
	compare("switchover", 1)
	cluster.waitForRole(0, "replica")
	cluster.kill(0) // so that db-2 is the next primary
	harness.WaitForNoListener(t, host+":8010")
	cluster.kill(1)
	compare("kill -9", 2)

	cancel()
	clients.Wait()
	t.Logf("HAProxy sent %d connections to a replica", writers[0].replicas)
	for i, w := range writers[1:] {
		if w.replicas > 0 {
			t.Errorf("POP %d sent %d connections to a replica", i, w.replicas)
		}
	}
}

// TestPolicyPatroniRestart: with the check of the guide, a session outlasts a restart of Patroni beside PostgreSQL.
func TestPolicyPatroniRestart(t *testing.T) {
	needs.Declare(t, needs.Root, needsPatroni, needs.Debian("procps"), needs.Quiet) // Patroni must be back within 10 s
	m, network := harness.NewNetMesh(t, 2, "EDGEPROXY_LOG_LEVEL=info")
	host, p := network.HostAddr(), m.POPs[0]
	cluster := startPatroni(t, host)
	check := strings.Split(harness.ReadSteps(t, "guides/postgresql.md", "Reach the primary")[0].Command, "'")[1]
	p.MustRun(t, "service", "add", "db", "--listen", ":5000", "--checks", "primary", "--health-check", strings.Replace(check, "8008", "8010", 1))
	p.MustRun(t, "backend", "add", "db-0", "--app", "db", "--addr", host+":5440", "--wait", "30s")
	session, err := net.Dial("tcp", network.Addr(1)+":5000") // PostgreSQL waits a minute for its first message
	if err != nil {
		t.Fatal(err)
	}
	defer session.Close()
	m.POPs[1].WaitForConnections(t, 1)
	harness.MustRunTool(t, "sh", "-c", "kill -9 $(pgrep --parent $(pgrep --parent "+fmt.Sprint(cluster.members[0].Process.Pid)+") patroni)")
	harness.WaitForNoListener(t, host+":8010")
	began := time.Now()
	cluster.waitForRole(0, "primary")
	t.Logf("Patroni was away for %v", time.Since(began))
	_ = session.SetDeadline(time.Now().Add(harness.WaitTimeout))
	_, _ = session.Write([]byte{0, 0, 0, 8, 4, 210, 22, 47}) // asks for TLS; if it fails, so does the read
	if _, err := session.Read(make([]byte, 1)); err != nil {
		t.Errorf("the session has ended: %v", err)
	}
}
