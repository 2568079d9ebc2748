package backlog

import "time"

const (
	minDepth   = 2                      // connections that may always wait in the listen queue
	window     = 100 * time.Millisecond // so may as many as the app has accepted in this time
	deepWindow = time.Second            // it replaces window until clients prove too impatient for it

	// A client that leaves adds lossWeight to the losses, and a response takes 1 away. So the deep window ends with
	// three losses in short order, at the latest if there is more than one loss for four responses.
	lossWeight = 4
	maxLosses  = 9
)

// depth decides how many connections may wait in a listen queue. A deep queue lets an app see that it needs more
// workers, as uWSGI does. But with impatient clients, it wastes up to a tenth of the capacity.
type depth struct {
	accepts [deepWindow / PaceTick]int // at the last looks, the oldest first
	losses  int                        // it no longer falls once it has reached maxLosses
}

func (d *depth) isShallow() bool { return d.losses >= maxLosses }

func (d *depth) addLoss() { d.losses += lossWeight }

func (d *depth) addResponse() {
	if d.losses > 0 && !d.isShallow() {
		d.losses--
	}
}

func (d *depth) addLook(accepted int) {
	last := copy(d.accepts[:], d.accepts[1:])
	d.accepts[last] = accepted
}

// limit returns the depth for a listen queue with this capacity.
func (d *depth) limit(capacity int) int {
	shallow := max(d.acceptedIn(window), minDepth)
	if d.isShallow() {
		return shallow
	}
	deep := min(d.acceptedIn(deepWindow), capacity*3/4) // a full queue would fail dials and health checks
	return max(deep, shallow)
}

func (d *depth) acceptedIn(last time.Duration) (sum int) {
	for _, n := range d.accepts[(deepWindow-last)/PaceTick:] {
		sum += n
	}
	return sum
}
