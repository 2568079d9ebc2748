package replication

import (
	"context"
	"net"

	"github.com/edgeproxy/edgeproxy/gossip/poplist"
	"github.com/edgeproxy/edgeproxy/wg/overlay"
)

// ForOverlay returns the replication with the methods that the overlay needs.
func (r *Replication) ForOverlay() overlay.Replication { return forOverlay{r} }

// forOverlay implements overlay.Replication.
type forOverlay struct{ r *Replication }

func (o forOverlay) Disconnected() map[string]bool {
	all := map[string]bool{}
	for _, p := range o.r.streams.Peers() {
		all[p.Node] = !p.Connected
	}
	return all
}

func (o forOverlay) POPs() *poplist.List            { return o.r.POPs() }
func (o forOverlay) Paths() map[string]poplist.Path { return o.r.Paths() }
func (o forOverlay) UpdateTags()                    { o.r.Membership.UpdateTags() }
func (o forOverlay) Joining() bool                  { return len(o.r.Waiting()) > 0 }

func (o forOverlay) Now() (ms int64, known bool) {
	known = !o.r.timeUnknown() // before now, which may use another POP's clock a moment later
	return o.r.now(), known
}

func (o forOverlay) StreamPort() uint16 { return uint16(o.r.listener.Addr().(*net.TCPAddr).Port) }

func (o forOverlay) ServeStreams(ctx context.Context, ln net.Listener) error {
	return o.r.streams.Serve(ctx, ln)
}

func (o forOverlay) AwaitReceived(ctx context.Context) (lacking string, err error) {
	return o.r.records.AwaitReceived(ctx, o.r.cfg.Life.Node, o.r.streams)
}
