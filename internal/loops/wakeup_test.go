package loops_test

import (
	"testing"

	"github.com/edgeproxy/edgeproxy/internal/loops"
)

// TestSend checks that calls before the receiver runs count as one, and that later ones wake it again.
func TestSend(t *testing.T) {
	c := make(chan struct{}, 1)
	for range 2 {
		loops.Wake(c)
		loops.Wake(c)
		<-c
		select {
		case <-c:
			t.Error("woken twice")
		default:
		}
	}
}
