package proxy

import (
	"os"
	"strconv"
	"testing"
	"time"

	"golang.org/x/sys/unix"
)

const optionCork = unix.TCP_CORK

// sendSignals interrupts all threads of this process, as Go's runtime does now and then, until the returned
// function is called. With a pending signal, Linux lets a read at urgent data return nothing.
func sendSignals(t *testing.T) (stop func()) {
	t.Helper()
	end, ended := make(chan struct{}), make(chan struct{})
	go func() {
		defer close(ended)
		for {
			threads, _ := os.ReadDir("/proc/self/task")
			for _, thread := range threads {
				if tid, err := strconv.Atoi(thread.Name()); err == nil {
					_ = unix.Tgkill(os.Getpid(), tid, unix.SIGURG)
				}
			}
			select {
			case <-end:
				return
			case <-time.After(10 * time.Microsecond):
			}
		}
	}()
	return func() { close(end); <-ended }
}
