package dialer

import "io"

// GuestID stands in the place of a backend's ID for one HTTP request whose slot the other POP takes. That answers at once,
// and the rest is a matter of package upstream.
const GuestID = "\x00guest"

// GuestStream is the end of such a connection at the other POP.
type GuestStream interface {
	io.ReadWriter
	// GivenUp returns a channel that is closed when the guest's POP has closed the stream in order. It stays open if the
	// stream is aborted or its link is lost, since that POP may then not know of the backend's work.
	GivenUp() <-chan struct{}
}
