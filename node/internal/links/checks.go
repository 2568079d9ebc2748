package links

import (
	"context"
	"net"
)

// checkPrefix precedes the backend's ID in the request of a check. gateOf finds no gate for such an ID.
const checkPrefix = "\x00check "

// CheckLinks connects checks to the backends of other POPs. They pass no overload gate there, which would count a
// check that times out as a lost client.
type CheckLinks struct{ Links *Links }

// Dial implements dialer.Links.
func (l CheckLinks) Dial(ctx context.Context, pop, backend string) (net.Conn, error) {
	return l.Links.Dial(ctx, pop, checkPrefix+backend)
}
