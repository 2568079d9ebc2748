// Package wakeup wakes a goroutine that waits for work.
//
//	work := make(chan struct{}, 1)
//	wakeup.Send(work) // in any goroutine, after something has changed
//	<-work            // in the goroutine that looks at what has changed
package wakeup

// Send wakes the receiver of c, a channel of size 1. It never blocks: several calls before the
// receiver runs count as one.
func Send(c chan<- struct{}) {
	select {
	case c <- struct{}{}:
	default:
	}
}
