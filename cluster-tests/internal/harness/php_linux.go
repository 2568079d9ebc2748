package harness

import (
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"testing"
)

// StartFPM starts php-fpm with one worker. It ends with the test.
func StartFPM(t testing.TB, network, addr string) *os.Process {
	dir := t.TempDir()
	const config = "[global]\nerror_log=%s/log\n[www]\nlisten=%s\npm=static\npm.max_children=1\n"
	Overwrite(t, dir+"/conf", fmt.Appendf(nil, config, dir, addr))
	programs, _ := filepath.Glob("/usr/sbin/php-fpm*") // the pattern is valid
	cmd := exec.Command(programs[0], "--nodaemonize", "--allow-to-run-as-root", "--fpm-config", dir+"/conf")
	StartServer(t, cmd)
	Eventually(t, WaitTimeout, func() error {
		conn, err := net.Dial(network, addr)
		if err != nil {
			return err
		}
		return conn.Close()
	})
	return cmd.Process
}
