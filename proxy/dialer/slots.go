package dialer

import "errors"

// SlotPrefix precedes the backend's ID in the request of a TCP client, which may get ErrFull.
const SlotPrefix = "\x00slot "

// ErrFull is the answer of a backend's POP that has not connected, because of the hard limit. It is no failure.
var ErrFull = errors.New("the backend is at its hard limit")

// linkRequest returns the ID for the request to the other POP.
func (to Target) linkRequest() string {
	if to.TakesSlot {
		return SlotPrefix + to.ID
	}
	return to.ID
}
