package regional

import (
	"fmt"
	"math"
	"time"

	"github.com/edgeproxy/edgeproxy/geo"
)

const (
	// meanTime is the time over which a POP averages its requests.
	meanTime = 2 * time.Second
	// unknownHold stands for the time in a slot until a request has ended.
	unknownHold = time.Second
	// maxNumber limits each number of a Load from another POP.
	maxNumber = 1 << 30
)

// Load is what a POP reports about the backends of one app in its own region.
type Load struct {
	Region geo.Region
	IsHome bool // the POP takes guests for them
	Sends  bool // it sends guests to the homes of the app, and so abstains from their backends

	Slots   int64         // of those that work
	Hold    time.Duration // the mean time in a slot
	Foreign int64         // slots that POPs of other regions hold

	Busy, Waiting int64   // requests of this POP and its guests
	Mean          float64 // of their sum
}

// IsHomeOf reports whether the POP takes guests for the backends of a region.
func (l Load) IsHomeOf(region geo.Region) bool { return l.IsHome && l.Region == region }

// AbstainsIn reports whether the POP leaves the free slots of a region to its homes.
func (l Load) AbstainsIn(region geo.Region) bool { return l.Sends && !l.IsHomeOf(region) }

// String returns the text of a note.
func (l Load) String() string {
	return fmt.Sprintf("%s %t %t %d %d %d %d %d %.1f", l.Region, l.IsHome, l.Sends, l.Slots, l.Hold.Milliseconds(), l.Foreign, l.Busy, l.Waiting, l.Mean)
}

// ParseLoad is the reverse of String. It ignores further fields, which a later version may add.
func ParseLoad(text string) (l Load, ok bool) {
	var millis int64
	_, err := fmt.Sscan(text, &l.Region, &l.IsHome, &l.Sends, &l.Slots, &millis, &l.Foreign, &l.Busy, &l.Waiting, &l.Mean)
	l.Hold = time.Duration(max(millis, 1)) * time.Millisecond
	least, most := min(l.Slots, millis, l.Foreign, l.Busy, l.Waiting), max(l.Slots, millis, l.Foreign, l.Busy, l.Waiting)
	isInRange := least >= 0 && most <= maxNumber && l.Mean >= 0 && l.Mean <= maxNumber
	return l, err == nil && isInRange && (l.Slots > 0 || !l.IsHome)
}

// Measure completes a load with its mean. last is the result of the call before, and since is its age.
func Measure(l, last Load, since time.Duration) Load {
	weight := -math.Expm1(-max(0, since.Seconds()) / meanTime.Seconds())
	l.Mean = last.Mean + weight*(float64(last.Busy+last.Waiting)-last.Mean)
	if l.Hold == 0 {
		l.Hold = unknownHold
	}
	return l
}

// Outlook is what a request can expect of a region.
type Outlook struct {
	place    queueKey
	trip     time.Duration // the round trip to it
	home     string        // "" for the request's own region
	slots    float64
	hold     time.Duration
	requests float64 // that hold a slot or wait for one when the request arrives
	mean     float64 // of requests
}

// age advances the outlook by a time of which nothing is known. A queue shrinks by the slots that the region usually has
// to spare. Without one, the number of requests approaches its mean, the sooner the shorter they are.
func (o *Outlook) age(by time.Duration) {
	holds := max(0, by.Seconds()) / o.hold.Seconds()
	if queued := o.requests - o.slots; queued > 0 {
		spare := max(0, o.slots-o.mean)
		if spare*holds <= queued {
			o.requests -= spare * holds
			return
		}
		o.requests, holds = o.slots, holds-queued/spare
	}
	o.requests = o.mean + (o.requests-o.mean)*math.Exp(-holds)
}
