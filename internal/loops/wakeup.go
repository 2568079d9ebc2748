package loops

// Wake wakes the receiver of c, a channel of size 1. It never blocks: several calls before the
// receiver runs count as one.
func Wake(c chan<- struct{}) {
	select {
	case c <- struct{}{}:
	default:
	}
}
