package node

import (
	"context"
	"time"

	"github.com/coreos/go-systemd/v22/daemon"
	"github.com/edgeproxy/edgeproxy/internal/loops"
)

// maxStartTime is the time after which systemd hears that the POP has started, even if it still waits for
// rows. Otherwise systemd would kill it in the middle of a long sync.
const maxStartTime = 40 * time.Second

// awaitRows waits until the POP has rows that it may serve from, or ctx or accepting ends. It reports whether
// it has them. Meanwhile the ports of the services are closed, and clients of the default listener wait in its queue.
func (n *Node) awaitRows(ctx, accepting context.Context) bool {
	defer time.AfterFunc(maxStartTime, func() { notify(daemon.SdNotifyReady) }).Stop()
	for lastReported := ""; ; {
		reasons := n.readiness.AwaitedRows()
		if len(reasons) == 0 {
			return true
		}
		if reasons[0] != lastReported {
			lastReported = reasons[0]
			n.log.Info().Str("reason", lastReported).Msg("accepting no clients yet")
		}
		if !loops.Sleep(ctx, 10*time.Millisecond) || accepting.Err() != nil {
			return false
		}
	}
}

// awaitsGuards reports whether this POP is new, and waits for guards in its quarantine.
func (p *process) awaitsGuards() bool {
	r := p.db.Replication()
	return r != nil && len(r.AwaitedGuards()) > 0
}
