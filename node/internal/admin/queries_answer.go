package admin

import (
	"context"
	"encoding/json"
	"errors"
	"net/http"
	"time"

	"github.com/edgeproxy/edgeproxy/api"
	"github.com/edgeproxy/edgeproxy/crdt/sqlite"
)

// AnswerQuery runs one query in this process.
func AnswerQuery(ctx context.Context, q QueryRequest) QueryReply {
	start := time.Now()
	a, err := sqlite.Query(ctx, q.DB, q.SQL)
	var rows json.RawMessage
	if err == nil {
		rows, err = api.EncodeRows(a.Rows)
	}
	switch {
	case err == nil:
		millis := float64(time.Since(start).Microseconds()) / 1000
		return QueryReply{Answer: &api.QueryAnswer{Columns: a.Columns, Rows: rows, Truncated: a.Truncated, Took: millis}}
	case errors.Is(err, sqlite.ErrRefused):
		return QueryReply{Error: &api.QueryError{Code: http.StatusForbidden, Message: err.Error()}}
	case errors.Is(err, sqlite.ErrStatement):
		return QueryReply{Error: &api.QueryError{Code: http.StatusBadRequest, Message: err.Error()}}
	case errors.Is(err, sqlite.ErrTooMuch):
		return QueryReply{Error: &api.QueryError{Code: http.StatusRequestEntityTooLarge, Message: err.Error()}}
	case errors.Is(err, sqlite.ErrTooSlow):
		return QueryReply{Error: &api.QueryError{Code: http.StatusUnprocessableEntity, Message: err.Error()}}
	}
	return QueryReply{Unavailable: err.Error()}
}
