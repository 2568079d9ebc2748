package memtune_test

import (
	"runtime"
	"testing"
	"unsafe"

	"github.com/edgeproxy/edgeproxy/internal/memtune"
)

//go:noinline
func useLargeFrame() {
	var frame [9 << 10]byte
	runtime.KeepAlive(&frame)
}

// A compiler that removed the unused frame of GrowStack would make it useless.
func TestGrownStackHasRoomForALargeFrame(t *testing.T) {
	for range 10 { // a garbage collection can shrink the stack in between
		hasMoved := make(chan bool)
		go func() {
			var local byte
			memtune.GrowStack()
			before := uintptr(unsafe.Pointer(&local))
			useLargeFrame()
			hasMoved <- uintptr(unsafe.Pointer(&local)) != before
		}()
		if !<-hasMoved {
			return
		}
	}
	t.Error("the stack had to grow again after GrowStack")
}
