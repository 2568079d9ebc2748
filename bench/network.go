//go:build linux

package main

import (
	"errors"
	"fmt"
	"io"
	"os"
	"runtime"
	"strconv"
	"strings"
	"time"

	"github.com/edgeproxy/edgeproxy/bench/internal/child"
	"golang.org/x/sys/unix"
)

// enterOwnNetwork moves bench and the children that it starts later to a new network namespace, which has only a loopback
// interface. No firewall sees the packets there. On a machine with Docker, the kernel otherwise tracks every connection for
// two minutes. That doubles the cost of a connection, and at 262,144 of them the kernel drops packets of every program.
//
// A namespace belongs to a thread. The calling goroutine keeps its thread from now on, and only what it opens and starts
// itself is in the new namespace. bench opens every socket and starts every process from this goroutine.
func enterOwnNetwork() error {
	runtime.LockOSThread() // for good: the thread cannot go back
	if err := unix.Unshare(unix.CLONE_NEWNET); err != nil {
		return fmt.Errorf("unshare: %w", err)
	}
	return child.SetLoopbackUp()
}

// useNetwork enters a network namespace of its own if that is permitted and shared is not set. It returns "own" or "shared".
func useNetwork(shared bool, progress io.Writer) (string, error) {
	if shared {
		return "shared", nil
	}
	err := enterOwnNetwork()
	if errors.Is(err, unix.EPERM) {
		fmt.Fprintln(progress, "no right to a network namespace of its own, measuring in this one; better run it as root, or: unshare -rn go run ./bench")
		return "shared", nil
	}
	return "own", err
}

// checkTracking returns an error if the connections of another window could fill the kernel's table of tracked connections.
// If none are tracked, the file is missing or the count is zero.
func checkTracking(window time.Duration) error {
	const perSecond = 2 * 25_000 // the client's connections and the proxy's
	count, limit := readConntrack("count"), readConntrack("max")
	if count > 0 && count+int(perSecond*window.Seconds()) > limit {
		return fmt.Errorf("the kernel tracks %d of at most %d connections (a firewall or Docker has it do so), keeps each for two minutes and drops "+
			"everybody's packets at the limit: run bench as root or under unshare -rn, which gives it a network of its own, or with shorter -seconds", count, limit)
	}
	return nil
}

func readConntrack(name string) int {
	b, _ := os.ReadFile("/proc/sys/net/netfilter/nf_conntrack_" + name)
	n, _ := strconv.Atoi(strings.TrimSpace(string(b)))
	return n
}
