package node

import (
	"context"
	"errors"
	"fmt"
	"time"
)

// ErrRenamed is returned by Run if another live POP has this POP's generated name, for
// example because the directory was copied. The name has been removed, so run the POP
// again.
var ErrRenamed = errors.New("another live POP has the name that was made up here")

// conflictWindow is the maximum age of a process that gives way to another POP with the
// same name. An older process keeps serving.
const conflictWindow = time.Minute

// resolveNameConflict ends this POP if it has just started and another live POP has its
// name.
func (n *Node) resolveNameConflict(ctx context.Context) error {
	r := n.db.Replication()
	if r == nil {
		return nil
	}
	for {
		select {
		case <-ctx.Done():
			return nil
		case addr := <-r.Membership.NameConflicts():
			if time.Since(n.started) > conflictWindow {
				n.log.Error().Str("node", n.installation.Node).Str("addr", addr).Msg("another live POP has this POP's name: end one of the two")
				continue
			}
			if !n.installation.Generated {
				return fmt.Errorf("%s: another live node is called %s (seen at %s): give this one a name of its own", n.cfg.Origin("node_id"), n.installation.Node, addr)
			}
			n.log.Warn().Str("node", n.installation.Node).Str("addr", addr).Msg("another live POP has the name that was made up here: this is a copy of it, and gets a new name")
			if err := n.installation.Abandon(n.cfg.DBPath); err != nil {
				return fmt.Errorf("forget the name %s, which is another's: %w", n.installation.Node, err)
			}
			return ErrRenamed
		}
	}
}
