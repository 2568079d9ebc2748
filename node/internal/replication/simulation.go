package replication

import (
	"context"
	"net"
	"time"

	"github.com/edgeproxy/edgeproxy/gossip/membership"
)

// Simulation replaces the sockets between POPs, so that tests can run whole POPs in virtual time.
type Simulation struct {
	Gossip    membership.Config // only its Transport and Resolve are used
	Streams   net.Listener
	Dial      func(ctx context.Context, addr string) (net.Conn, error)
	Retention time.Duration // replaces the day for which a silent POP is expected back
	RetireAt  int           // if not 0, so many ended origins are worth a retirement

	KeepsRemovals bool // as a real POP does; otherwise their tombstones go like all others, so that a test reaches the purge
}
