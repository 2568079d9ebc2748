package sys

import (
	"os"
	"strings"
)

// This file tells whether a process runs under a seccomp filter.
//
// A filter such as systemd's SystemCallFilter kills a process for a forbidden system call, and a process cannot ask
// what its filter allows. So an unusual call that only saves time is made only without a filter.

// HasNoSeccomp reports whether the status file of a process, such as /proc/self/status, shows that it has no filter.
func HasNoSeccomp(statusFile string) bool {
	status, err := os.ReadFile(statusFile)
	return err == nil && strings.Contains(string(status), "\nSeccomp:\t0\n")
}
