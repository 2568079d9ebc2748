package node

import (
	"context"

	"github.com/edgeproxy/edgeproxy/internal/memtune"
)

// limitMemory keeps the process within its memory until stop is called, so also while it drains after an upgrade.
func (n *Node) limitMemory() (stop func()) {
	ctx, g := newTaskGroup(context.Background())
	override := func() (limit, others int64) {
		return int64(n.latest.Load().MemoryMB) << 20, n.drainingProcesses.Memory()
	}
	if n.opts.LimitMemory {
		g.run(ctx, func(ctx context.Context) { memtune.Limit(ctx, n.server, override) })
	}
	return g.stop
}
