package node

import (
	"context"

	"github.com/edgeproxy/edgeproxy/api"
)

var _, _ api.AppDeleter = (*Node)(nil), (*File)(nil)

// DeleteApp implements api.AppDeleter. It returns when this POP has stopped listening for the service.
func (n *Node) DeleteApp(ctx context.Context, app string) (api.DeletedApp, error) {
	defer n.listeners.CatchUp(ctx)
	return n.popAdmin.DeleteApp(ctx, app)
}
