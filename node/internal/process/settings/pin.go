package settings

import (
	"os"
	"strings"
)

// pinsWorkers reports whether the setting pin_workers turns pinning on. For auto, the status file of the
// process must show that it has no seccomp filter: a filter such as systemd's SystemCallFilter=~@resources
// kills a process that pins a thread, and a process cannot ask what its filter allows.
func pinsWorkers(setting, statusFile string) bool {
	if setting != "auto" {
		return setting == "on"
	}
	status, err := os.ReadFile(statusFile)
	return err == nil && strings.Contains(string(status), "\nSeccomp:\t0\n")
}
