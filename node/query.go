package node

import (
	"context"

	"github.com/edgeproxy/edgeproxy/api"
	"github.com/edgeproxy/edgeproxy/node/internal/admin"
)

// QueryRequest is the stdin of the process that runs a query. The stdin stays open until the
// POP no longer wants the answer. The process writes a QueryReply to its stdout.
type QueryRequest admin.QueryRequest

// QueryReply has exactly one of its fields set.
type QueryReply admin.QueryReply

// RunQuery answers one request. It is called in the process of a query or by the command
// line.
func RunQuery(ctx context.Context, q QueryRequest) QueryReply {
	return QueryReply(admin.AnswerQuery(ctx, admin.QueryRequest(q)))
}

// query runs an SQL statement in a process of its own.
func (n *Node) query(ctx context.Context, sql string) (api.QueryAnswer, error) {
	return admin.RunQuery(ctx, n.opts.Query, admin.QueryRequest{DB: n.db.Store().Path(), SQL: sql}, n.log)
}
