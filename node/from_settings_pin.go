package node

import "github.com/edgeproxy/edgeproxy/internal/sys"

// pinsWorkers reports whether the setting pin_workers turns pinning on. For auto, the process must have no seccomp
// filter: systemd's SystemCallFilter=~@resources kills a process that pins a thread.
func pinsWorkers(setting, statusFile string) bool {
	if setting != "auto" {
		return setting == "on"
	}
	return sys.HasNoSeccomp(statusFile)
}
