package node

import (
	"context"

	"github.com/edgeproxy/edgeproxy/api"
)

// DeleteApp implements api.POP. It returns when this POP has stopped listening for the service.
func (n *Node) DeleteApp(ctx context.Context, app string) (api.DeletedApp, error) {
	defer n.listeners.CatchUp(ctx)
	return n.popAdmin.DeleteApp(ctx, app)
}
