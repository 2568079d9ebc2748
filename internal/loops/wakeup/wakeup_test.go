package wakeup_test

import (
	"testing"

	"github.com/edgeproxy/edgeproxy/internal/loops/wakeup"
)

// TestSend checks that calls before the receiver runs count as one, and that later ones wake it again.
func TestSend(t *testing.T) {
	c := make(chan struct{}, 1)
	for range 2 {
		wakeup.Send(c)
		wakeup.Send(c)
		<-c
		select {
		case <-c:
			t.Error("woken twice")
		default:
		}
	}
}
