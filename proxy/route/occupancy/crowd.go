package occupancy

import "time"

// BoundWait is a long wait of a request that affinity has routed.
type BoundWait struct {
	Service  string
	ByCookie bool
	At       time.Time
}

// Crowd is a backend with such waits, beside one with far less load. The cause can be a queue, slow pages or long polls.
type Crowd struct {
	BoundWait
	Busy, Idle     string // ids
	AtBusy, AtIdle int    // requests of all POPs
}

// Excess returns how many more requests the busy backend has.
func (c Crowd) Excess() int { return c.AtBusy - c.AtIdle }
