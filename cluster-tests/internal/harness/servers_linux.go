package harness

import (
	"fmt"
	"os/exec"
	"syscall"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/internal/testkit/cputime"
)

// StartServer starts a program, stops it with SIGTERM when the test ends, and returns its output.
func StartServer(t testing.TB, cmd *exec.Cmd) *LogBuffer {
	t.Helper()
	log := &LogBuffer{}
	cmd.Stdout, cmd.Stderr = log, log
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	ended := make(chan error, 1) // holds the result until the cleanup reads it
	go func() { ended <- cmd.Wait() }()
	t.Cleanup(func() {
		_ = cmd.Process.Signal(syscall.SIGTERM)
		select {
		case <-ended:
		case <-time.After(WaitTimeout):
			_ = cmd.Process.Kill()
			<-ended
		}
		cputime.Count(t.Name(), cputime.Programs, cmd.ProcessState)
		if t.Failed() {
			t.Logf("%s: %s", cmd.Path, log)
		}
	})
	return log
}

// StartupTimeout is the time that a database gets to start on a busy machine.
const StartupTimeout = time.Minute

// NamedConfig is for a resolver that does not tell the POPs the client's network.
const NamedConfig = `options {
	directory "%[3]s";
	pid-file none;
	listen-on port %[2]s { %[1]s; };
	listen-on-v6 { none; };
	recursion yes;
	allow-query { any; };
	dnssec-validation no;
	qname-minimization strict;
};
controls { };
zone "edge.example.com" { %[4]s; }; };
`

// StartResolver runs a resolver that asks these servers for the public zone. servers is in the format
// of the config. It returns the resolver's address.
func StartResolver(t *testing.T, program, config, servers string) string {
	t.Helper()
	dir := t.TempDir()
	port := fmt.Sprint(FreeUDP(t))
	Overwrite(t, dir+"/conf", fmt.Appendf(nil, config, "127.0.0.1", port, dir, servers)) // named listens only at addresses that an interface has
	foreground := map[string]string{"unbound": "-d", "named": "-g"}[program]
	StartServer(t, exec.Command(program, "-c", dir+"/conf", foreground))
	return "127.0.0.1:" + port
}
