package escrow

import "sync/atomic"

// Counter has this POP's rights to one backend, and implements Slots. One atomic counter decides, so that no right is used twice.
// The zero value has no right.
type Counter struct {
	spare atomic.Int64 // rights minus connections; negative if connections are older than the rights
	ended atomic.Int64
	hold  atomic.Bool
	offer atomic.Bool
}

func (c *Counter) Spare() int64      { return c.spare.Load() }
func (c *Counter) AddRights(n int64) { c.spare.Add(n) }
func (c *Counter) Hold(on bool)      { c.hold.Store(on) }
func (c *Counter) Ended() int64      { return c.ended.Swap(0) }
func (c *Counter) Offer(some bool)   { c.offer.Store(some) }

func (c *Counter) GiveBack(n int64) int64 {
	for {
		spare := c.spare.Load()
		n = min(n, spare)
		if n <= 0 {
			return 0
		}
		if c.spare.CompareAndSwap(spare, spare-n) {
			return n
		}
	}
}

// Take uses one right, and returns false if there is no unused one.
func (c *Counter) Take() bool {
	for {
		n := c.spare.Load()
		if n <= 0 {
			return false
		}
		if c.spare.CompareAndSwap(n, n-1) {
			return true
		}
	}
}

// Release gives back the right of a connection that has ended.
func (c *Counter) Release() {
	if c.hold.Load() {
		c.ended.Add(1)
		return
	}
	c.spare.Add(1)
}

// IsOffered reports whether the home has free rights.
func (c *Counter) IsOffered() bool { return c.offer.Load() }
