package node

import "context"

// catchUp returns when new clients are served by all stored rows.
func (n *Node) catchUp(ctx context.Context) error {
	err := n.db.Loader().CatchUp(ctx)
	if !n.readiness.Starting() {
		n.listeners.CatchUp(ctx)
	}
	return err
}
