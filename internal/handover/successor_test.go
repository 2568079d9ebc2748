//go:build unix

package handover_test

import (
	"os/exec"
	"strings"
	"testing"

	"github.com/edgeproxy/edgeproxy/internal/handover"
)

func TestEarlyExitNamesItsStatus(t *testing.T) {
	t.Setenv("NOTIFY_SOCKET", "") // otherwise Start takes this process for a service of systemd
	successor, err := handover.Start(exec.Command("/bin/sh", "-c", "exit 7"), nil, nil)
	if err != nil {
		t.Fatal(err)
	}
	defer successor.Kill()
	if _, err := successor.Ready(t.Context()); err == nil || !strings.Contains(err.Error(), "exit status 7") {
		t.Errorf("got %v", err)
	}
}
