// Package testhost gives each listener of a test a loopback address of its own.
//
// On 127.0.0.1 the kernel hands a closed listener's port to the next test, also to one of another
// package. That test then gets the connections that were meant for the old listener, such as the
// health checks of a POP that has not stopped yet.
package testhost

import (
	"fmt"
	"math/rand/v2"
	"runtime"
	"sync/atomic"
)

var (
	// firstNetwork is random, because test programs that run at the same time need networks, too.
	firstNetwork = rand.Uint32() >> 1
	networksUsed atomic.Uint32
)

// New returns an address of this machine. On Linux no other test of this program gets its network,
// a /24, and one of another program rarely does. Other systems have only 127.0.0.1.
func New() string {
	if runtime.GOOS != "linux" {
		return "127.0.0.1"
	}
	n := firstNetwork + networksUsed.Add(1)
	return fmt.Sprintf("127.%d.%d.1", 1+n/256%254, n%256)
}
