package setup

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"

	"github.com/edgeproxy/edgeproxy/api"
	"github.com/edgeproxy/edgeproxy/config"
)

const service = "edgeproxy.service"

// ErrNoService is returned if this machine has no service of the packages to start.
var ErrNoService = errors.New("the systemd unit edgeproxy.service is not installed")

// CheckService returns ErrNoService if the service of the packages is not installed. It returns another
// error if the operator has replaced its unit file, because the new one may not read the configuration file.
func CheckService(ctx context.Context) error {
	if _, err := os.Stat("/run/systemd/system"); err != nil {
		return ErrNoService
	}
	out, err := exec.CommandContext(ctx, "systemctl", "show", "--property=FragmentPath", "--value", service).Output()
	path := strings.TrimSpace(string(out))
	switch {
	case err != nil || path == "":
		return ErrNoService
	case strings.HasPrefix(path, "/etc/"):
		return fmt.Errorf("%s is a custom systemd unit, which might ignore this configuration: remove it and run \"systemctl daemon-reload\" "+
			"to use the package's unit, or give --no-start and start the POP yourself", path)
	}
	return nil
}

// StartService starts the POP now and at each boot. It returns when the POP serves. The error
// holds the last lines of its log.
func StartService(ctx context.Context) error {
	out, err := exec.CommandContext(ctx, "systemctl", "enable", "--now", "--quiet", service).CombinedOutput()
	if err == nil {
		return nil
	}
	log, _ := exec.CommandContext(ctx, "journalctl", "--unit", service, "--lines=10", "--no-pager", "--output=cat").Output()
	return fmt.Errorf("cannot start %s: %w\n%s%s%s", service, err, out, log, retryHint(ctx))
}

// retryHint says that systemd goes on after a failed start. It returns "" if systemd does not.
func retryHint(ctx context.Context) string {
	state, _ := exec.CommandContext(ctx, "systemctl", "is-active", service).Output() // fails unless the unit is active
	if strings.TrimSpace(string(state)) != "activating" {
		return ""
	}
	return `systemd tries again each second, and shows the unit as "activating": correct the cause, or run "sudo systemctl stop edgeproxy"`
}

// ServiceState reports whether the service of the packages is installed, and whether it is running.
func ServiceState(ctx context.Context) (installed, running bool) {
	out, _ := exec.CommandContext(ctx, "systemctl", "show", "--property=LoadState,ActiveState", service).Output() // empty without systemd
	return strings.Contains(string(out), "LoadState=loaded"), strings.Contains(string(out), "ActiveState=active")
}

// RunningService returns the address file of this machine's service. The result is zero if this user cannot read
// the file, or if its process has ended.
func RunningService() api.PopFile {
	var pop api.PopFile
	body, err := config.ReadFile(serviceData + ".pop")
	if err != nil || json.Unmarshal(body, &pop) != nil || errors.Is(syscall.Kill(pop.PID, 0), syscall.ESRCH) {
		return api.PopFile{}
	}
	return pop
}

// ServiceDatabases returns the paths that the database of this machine's service can have: that of its unit, and
// that of its configuration file.
func ServiceDatabases() []string {
	m, err := Open(DefaultFile)
	if err != nil || m.database() == serviceData {
		return []string{serviceData}
	}
	if filepath.IsAbs(m.database()) {
		return []string{serviceData, m.database()}
	}
	return []string{serviceData, filepath.Join(filepath.Dir(serviceData), m.database())}
}
