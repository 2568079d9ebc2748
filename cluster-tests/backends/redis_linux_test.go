package backends

import (
	"bufio"
	"fmt"
	"net"
	"os/exec"
	"strings"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/cluster-tests/internal/harness"
	"github.com/edgeproxy/edgeproxy/internal/testkit/needs"
)

const (
	redisPassword = "sesame"
	redisCheck    = `tcp send="AUTH check ` + redisPassword + `\r\nINFO replication\r\nQUIT\r\n" expect=role:master interval=200ms timeout=30s`
)

// askRedis sends a command, and returns an error unless the response is OK.
func askRedis(addr, command string) error {
	conn, err := net.DialTimeout("tcp", addr, harness.WaitTimeout)
	if err != nil {
		return err
	}
	defer conn.Close()
	_ = conn.SetDeadline(time.Now().Add(harness.WaitTimeout))
	fmt.Fprintf(conn, "%s\r\n", command)
	if line, err := bufio.NewReader(conn).ReadString('\n'); !strings.HasPrefix(line, "+OK") {
		return fmt.Errorf("%s: %q, %v", command, line, err)
	}
	return nil
}

// addRedis starts a server, and adds it as a backend.
func addRedis(t *testing.T, p *harness.POP, id string, options ...string) (addr string) {
	addr = harness.FreeAddress(t)
	host, port, _ := net.SplitHostPort(addr)
	args := []string{"--bind", host, "--port", port, "--protected-mode", "no", "--dir", t.TempDir(), "--save", ""}
	harness.StartServer(t, exec.Command("redis-server", append(args, options...)...))
	harness.Eventually(t, harness.StartupTimeout, func() error { return askRedis(addr, "ACL SETUSER check on +info >"+redisPassword) })
	p.WaitFor(t, func() error { return askRedis(addr, "ACL SETUSER default -info") })
	p.MustRun(t, "backend", "add", id, "--app", "redis", "--addr", addr, "--pop", "")
	return addr
}

func addRedisPair(t *testing.T, p *harness.POP) (primary, replica string) {
	primary = addRedis(t, p, "first")
	host, port, _ := net.SplitHostPort(primary)
	return primary, addRedis(t, p, "second", "--replicaof", host, port)
}

func TestWritesFollowThePrimaryOfRedis(t *testing.T) {
	needs.Declare(t, needs.Time, needs.Debian("redis-server"))
	m := harness.PlanMesh(t, 1, harness.LongConnectTimeout)
	m.Start(t)
	p, listen := m.POPs[0], harness.FreeAddress(t)
	p.MustRun(t, "service", "add", "redis", "--listen", listen, "--checks", "primary", "--health-check", redisCheck)
	primary, replica := addRedisPair(t, p)
	p.WaitFor(t, func() error { return p.CheckState("second", "down") })
	p.WaitFor(t, func() error { return askRedis(listen, "SET a 1") })

	_ = askRedis(primary, "SHUTDOWN") // it does not respond
	p.WaitFor(t, func() error { return p.CheckState("first", "down") })
	p.WaitFor(t, func() error { return askRedis(replica, "REPLICAOF NO ONE") })
	p.WaitFor(t, func() error { return askRedis(listen, "SET a 2") })

	if file := p.MustRun(t, "export"); !strings.Contains(file, redisCheck) {
		t.Errorf("the export lacks the check:\n%s", file)
	}
	p.SQL(t, "INSERT INTO services (app, health_check) VALUES ('typo', 'tcp send=AUTH "+redisPassword+"')")
	p.ExpectLog(t, "word 3 is invalid")
	expectNoPassword(t, p)
}

func expectNoPassword(t *testing.T, p *harness.POP) {
	token := strings.TrimSpace(p.MustRun(t, "token", "add", "reader"))
	texts := []string{p.Log.String()}
	for _, path := range []string{"status", "services", "services/redis", "backends", "backends/first"} {
		texts = append(texts, p.MustRequest(t, "GET", "/api/v1/"+path, "", "Authorization: Bearer "+token).Body)
	}
	if all := strings.Join(texts, "\n"); strings.Contains(all, redisPassword) || !strings.Contains(all, "send=(hidden)") {
		t.Errorf("the password is not hidden:\n%s", all)
	}
}
