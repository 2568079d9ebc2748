package installation

import (
	"io/fs"
	"os"
	"path"
	"slices"
	"strconv"
	"strings"
)

// This file finds out whether this process is the one that keeps its container running.
//
// It reads /proc, and knows the usual init programs and shells by name. Any other process 1, such as systemd,
// is taken to live on.

var (
	// runtimeInits are the main process of a container, also if it shares the process IDs of its host.
	runtimeInits = []string{"docker-init", "podman-init"}
	// wrappers exit with their first child. Later children are orphans that they have adopted.
	wrappers = append([]string{"tini", "tini-static", "dumb-init", "catatonit", "su", "runuser"}, runtimeInits...)
	// shells exit with their last child. Earlier children run in the background.
	shells = []string{"sh", "ash", "dash", "bash"}
)

// firstParent differs from the present parent after an upgrade: process 1 adopts a successor, but does not wait for it.
var firstParent = os.Getppid()

// ContainerEndsWithProcess reports whether this process is process 1, or process 1 would exit with it.
func ContainerEndsWithProcess() bool {
	return os.Getppid() == firstParent && endsWith(os.DirFS("/proc"), strconv.Itoa(os.Getpid()))
}

// endsWith reports whether each ancestor of a process exits with its child, up to the main process of a container.
func endsWith(proc fs.FS, pid string) bool {
	if pid == "1" || slices.Contains(runtimeInits, program(proc, pid)) {
		return true
	}
	_, status, _ := strings.Cut(read(proc, pid, "status"), "\nPPid:\t")
	parent, _, _ := strings.Cut(status, "\n")
	return exitsWithChild(proc, parent, pid) && endsWith(proc, parent)
}

func exitsWithChild(proc fs.FS, parent, child string) bool {
	children := strings.Fields(read(proc, parent, "task", parent, "children"))
	if len(children) == 0 { // some kernels do not list them
		children = []string{child}
	}
	if slices.Contains(shells, program(proc, parent)) {
		return child == children[len(children)-1]
	}
	return slices.Contains(wrappers, program(proc, parent)) && child == children[0]
}

// program returns the name of a process's program. For a script, comm would not name the shell.
func program(proc fs.FS, pid string) string {
	name, _, _ := strings.Cut(read(proc, pid, "cmdline"), "\x00")
	return path.Base(name)
}

// read returns the content of a file, or "" if it cannot be read.
func read(proc fs.FS, name ...string) string {
	content, _ := fs.ReadFile(proc, path.Join(name...))
	return string(content)
}
