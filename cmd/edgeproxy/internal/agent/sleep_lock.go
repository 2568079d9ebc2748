package agent

import (
	"crypto/sha256"
	"fmt"
	"net"
	"os"
	"runtime"
	"time"
)

// lockPollInterval is the time between two looks at the lock of an earlier agent's stop command.
const lockPollInterval = 100 * time.Millisecond

// stopLock is held while a backend's stop command runs, so that the next agent knows of that command if this one is
// killed. It is the name of an abstract Unix socket, which needs no disk and ends with its last holder. Only Linux has those.
type stopLock string

func newStopLock(id, addr string) stopLock {
	return stopLock(fmt.Sprintf("@edgeproxy-stop-%x", sha256.Sum256([]byte(id+" "+addr))))
}

// take returns the file that holds the lock, or nil if it cannot be had. The stop command runs without it then.
func (l stopLock) take() *os.File {
	if runtime.GOOS != "linux" {
		return nil
	}
	socket, err := net.ListenUnixgram("unixgram", &net.UnixAddr{Name: string(l)})
	if err != nil {
		return nil
	}
	defer socket.Close()
	file, _ := socket.File() // nil after an error
	return file
}

func (l stopLock) isHeld() bool {
	conn, err := net.Dial("unixgram", string(l))
	if err == nil {
		conn.Close()
	}
	return err == nil
}

// adopt returns the stop command that an earlier agent has left running, or nil. It has no output, and cannot be killed.
func (l stopLock) adopt() *command {
	if !l.isHeld() {
		return nil
	}
	c := &command{ended: make(chan struct{})}
	go func() {
		defer close(c.ended)
		for l.isHeld() {
			time.Sleep(lockPollInterval)
		}
	}()
	return c
}
