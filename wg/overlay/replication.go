package overlay

import (
	"context"
	"net"

	"github.com/edgeproxy/edgeproxy/crdt/sqlite"
	"github.com/edgeproxy/edgeproxy/gossip/poplist"
)

// Replication is the exchange of rows with the other POPs, as the overlay uses it.
type Replication interface {
	poplist.Source
	// Disconnected returns the POPs whose record streams have ended.
	Disconnected() map[string]bool
	// Paths returns the path to each connected POP.
	Paths() map[string]poplist.Path
	// UpdateTags announces this POP's tags again.
	UpdateTags()
	// Joining reports whether this POP still waits for the rows of the others.
	Joining() bool
	// Now returns mesh time in milliseconds since 1970. It is not known before another POP
	// was heard.
	Now() (ms int64, known bool)
	// AwaitReceived waits until every connected POP has received what this POP has written
	// so far. If ctx ends earlier, it returns a POP that has not.
	AwaitReceived(ctx context.Context) (lacking string, err error)
	// StreamPort returns the port at which this POP accepts record streams.
	StreamPort() uint16
	// ServeStreams accepts record streams at another listener until ctx ends.
	ServeStreams(ctx context.Context, ln net.Listener) error
}

// WriteFunc runs fn in a transaction of the database.
type WriteFunc func(ctx context.Context, fn func(tx *sqlite.Tx) error) error
