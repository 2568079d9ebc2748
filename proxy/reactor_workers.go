package proxy

import (
	"runtime"
	"sync"
)

// workerCount is the value of GOMAXPROCS when the process started.
var workerCount = runtime.GOMAXPROCS(0)

// Workers returns the number of workers that relay the connections of each listener on Linux: one
// for each processor that Go uses.
func Workers() int { return workerCount }

// addProcessor lets Go run one more thread at a time. Busy workers keep their P of the scheduler
// while they wait for events, and the other goroutines must not have to wait for them.
var addProcessor = sync.OnceFunc(func() { runtime.GOMAXPROCS(workerCount + 1) })
