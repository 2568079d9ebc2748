package testkit

import (
	"fmt"
	"math/rand/v2"
	"net"
	"sync"
	"sync/atomic"
)

// This file gives each listener of a test a loopback address of its own.
//
// On 127.0.0.1 the kernel hands a closed listener's port to the next test, also to one of another
// package. That test then gets the connections that were meant for the old listener, such as the
// health checks of a POP that has not stopped yet.

var (
	// firstNetwork is random, because test programs that run at the same time need networks, too.
	firstNetwork = rand.Uint32() >> 1
	networksUsed atomic.Uint32
)

// HasManyHosts reports whether all of 127.0.0.0/8 is this machine, as is usual on Linux. A Mac has only 127.0.0.1.
var HasManyHosts = sync.OnceValue(func() bool {
	socket, err := net.ListenPacket("udp", "127.255.255.1:0")
	if err == nil {
		socket.Close()
	}
	return err == nil
})

// NewHost returns an address of this machine. No other test of this program gets its network, a /24, and one of
// another program rarely does. Unless HasManyHosts, it is always 127.0.0.1.
func NewHost() string {
	if !HasManyHosts() {
		return "127.0.0.1"
	}
	n := firstNetwork + networksUsed.Add(1)
	return fmt.Sprintf("127.%d.%d.1", 1+n/256%254, n%256)
}
