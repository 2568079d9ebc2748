package node

import (
	"context"
	"os"

	"github.com/coreos/go-systemd/v22/daemon"
	"github.com/edgeproxy/edgeproxy/internal/disk"
	"github.com/edgeproxy/edgeproxy/internal/loops"
	"github.com/edgeproxy/edgeproxy/node/internal/datalayer"
	"github.com/edgeproxy/edgeproxy/node/internal/readiness"
)

// watchedPOP implements readiness.WatchedPOP.
type watchedPOP struct{ *parts }

// DataLayer implements readiness.WatchedPOP.
func (p watchedPOP) DataLayer() readiness.DataLayer { return watchedLayer{p.parts, p.db.Current()} }

// AcceptProgress implements readiness.WatchedPOP. The loop has work while connections wait to be
// accepted. It makes progress while the number of accepted connections, errors and pauses
// grows.
func (p watchedPOP) AcceptProgress() uint64 {
	if p.readiness.Starting() || !p.server.Waiting(p.sockets.Clients) {
		return 0
	}
	st := p.server.Metrics.Stats()
	return 2*(st.Accepted+st.AcceptErrors+st.AcceptPauses) + 1
}

// TestDisk implements readiness.WatchedPOP.
func (p watchedPOP) TestDisk() {
	path := p.cfg.DBPath + ".test"
	_ = disk.WriteFile(path, []byte("\n"), 0o600) // a disk that fails does not hang
	_ = os.Remove(path)
}

// NotifyAlive implements readiness.WatchedPOP.
func (watchedPOP) NotifyAlive() { notify(daemon.SdNotifyWatchdog) }

// watchedLayer implements readiness.DataLayer.
type watchedLayer struct {
	*parts
	d *datalayer.Layer
}

func (l watchedLayer) Replaced() bool                    { return l.d.Replaced() }
func (l watchedLayer) Replace(ctx context.Context) error { return l.replaceDataLayer(ctx, l.d) }

// Loops implements readiness.DataLayer. A loop can queue behind a large change on a slow machine, or behind many
// writes that time out while another program locks the database. So their progress counts as steps of all loops.
func (l watchedLayer) Loops() []*loops.ProgressWatch {
	all := []*loops.ProgressWatch{{Name: "database", At: l.d.Loader.Progress}}
	if m := l.d.Replication; m != nil {
		all = append(all, m.Loops()...)
	}
	for _, loop := range all {
		ownSteps := loop.At
		loop.At = func() uint64 { return ownSteps() + 2*l.d.Store.LockProgress() } // a step adds 2
	}
	return all
}

// notify sends a state to systemd. It does nothing if systemd did not start this process.
func notify(state string) { _, _ = daemon.SdNotify(false, state) }
