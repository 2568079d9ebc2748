//go:build linux

package main

import (
	"fmt"
	"os"
	"runtime"
	"runtime/debug"

	"github.com/edgeproxy/edgeproxy/bench/internal/child"
)

// Roles of the helper processes.
const (
	roleLoad    = "load"
	roleTLSLoad = "tls-load" // unlike roleLoad it makes garbage
	roleBackend = "backend"
	roleWebApp  = "web-app"
	roleCrowd   = "crowd"
	roleFault   = "fault"
)

// helperEnv turns off preemption. The Go runtime does not see that a loop waits in the kernel, and would interrupt it.
const helperEnv = "GODEBUG=asyncpreemptoff=1"

// workerCount returns the number of loops in the load generator and in the backend: half the number of cores, but at least one
// and at most four. The proxies have two threads.
func workerCount() int { return min(max(runtime.NumCPU()/2, 1), 4) }

// runRole is the main function of a helper process. It returns the exit code.
func runRole(role string) int {
	if role == roleLoad || role == roleBackend {
		debug.SetGCPercent(-1)                  // because garbage collection cannot stop a loop that waits in the kernel
		runtime.GOMAXPROCS(2*workerCount() + 2) // every loop keeps its P while it waits
	}
	var err error
	switch role {
	case roleLoad, roleTLSLoad:
		err = child.AnswerEach(new(generator).do)
	case roleBackend:
		err = child.AnswerEach(func(j backendJob) backendReply {
			if err := startBackend(j); err != nil {
				return backendReply{Err: err.Error()}
			}
			return backendReply{}
		})
	case roleWebApp:
		err = child.AnswerEach(startWebApp)
	case roleCrowd:
		err = child.AnswerEach(serveCrowd)
	case roleFault:
		runtime.GOMAXPROCS(1) // many run side by side
		err = child.AnswerEach(new(faultySite).do)
	default:
		err = fmt.Errorf("unknown role %q", role)
	}
	if err != nil {
		fmt.Fprintf(os.Stderr, "bench %s: %v\n", role, err)
		return 1
	}
	return 0
}
