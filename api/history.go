package api

import (
	"context"
	"net/http"
	"net/url"
	"strconv"
	"time"

	"github.com/edgeproxy/edgeproxy/internal/wire"
)

// ChangeQuery selects changes. The zero value selects the latest ones.
type ChangeQuery struct {
	Change string        // ID of a change: select only this one, with all its cells
	Since  time.Duration // maximum age; 0: any
	Table  string        // only rows of this table
	ID     string        // only rows with this primary key
	Limit  int           // number of changes; 0: 100
}

// Change is a set of rows that one author changed together.
type Change struct {
	Change string    `json:"change"` // its ID, POP:number
	At     time.Time `json:"at"`
	POP    string    `json:"pop"`
	By     string    `json:"by"`               // name of a token, or user@machine; empty: unknown
	Via    string    `json:"via"`              // api, cli, sqlite3, deploy, undo or restore
	Undoes []string  `json:"undoes,omitempty"` // IDs of the changes that it undoes
	Rows   int       `json:"rows"`             // number of rows
	Cells  []Cell    `json:"cells"`            // if there are many rows, only of the first ones

	// A list without a filter by table or ID has one entry for a deploy, with the ID and the cells of its switch.
	Result string   `json:"result,omitempty"` // of a deploy, such as DeployTakenBack
	Steps  []string `json:"steps,omitempty"`  // IDs of its other changes
}

// Cell is a change of one column in one row. If a row was added or deleted, its key column changed.
type Cell struct {
	Table  string `json:"table"`
	Key    string `json:"key"`
	Column string `json:"column"`
	Old    any    `json:"old"`
	New    any    `json:"new"`
}

// Undo is the body of POST /api/v1/undo.
type Undo struct {
	Changes []string `json:"changes"`
	Write   bool     `json:"write"`           // false: change nothing, only return what an undo would write
	Force   bool     `json:"force,omitempty"` // lift the refusals that offer --force
}

// Undone is the response to POST /api/v1/undo. It describes what the undo writes.
type Undone struct {
	Change  string    `json:"change,omitempty"` // ID of the change that the undo made; empty: nothing was written
	Rows    int       `json:"rows"`             // number of rows
	Cells   []Cell    `json:"cells"`            // if there are many rows, only of the first ones
	Skipped []Skipped `json:"skipped"`

	Warnings []string `json:"warnings,omitempty"` // what clients lose, and probable mistakes
	Notes    []string `json:"notes,omitempty"`    // what else clients notice
}

// Skipped is a row or column that an undo does not change.
type Skipped struct {
	Table  string    `json:"table"`
	Key    string    `json:"key"`
	Column string    `json:"column,omitempty"` // empty: the whole row
	Reason string    `json:"reason"`
	POP    string    `json:"pop,omitempty"` // that has changed it since then
	At     time.Time `json:"at,omitzero"`
}

// undoTimeout is the client's timeout. It is long because a change can have many rows.
const undoTimeout = 2 * time.Minute

// HeaderWarning is a response header with a warning about a change, for responses without a body.
const HeaderWarning = "Edgeproxy-Warning"

// HeaderNote is like HeaderWarning, for what else clients notice.
const HeaderNote = "Edgeproxy-Note"

// HeaderUser is a request header with the user of the command line, as user@machine.
const HeaderUser = "Edgeproxy-User"

// Changes returns the changes by operators, the latest first.
func (c *Client) Changes(ctx context.Context, q ChangeQuery) ([]Change, error) {
	query := url.Values{}
	for name, value := range map[string]string{"change": q.Change, "table": q.Table, "id": q.ID} {
		if value != "" {
			query.Set(name, value)
		}
	}
	if q.Since > 0 {
		query.Set("since", q.Since.String())
	}
	if q.Limit > 0 {
		query.Set("limit", strconv.Itoa(q.Limit))
	}
	changes, err := call[[]Change](ctx, c, http.MethodGet, "/api/v1/history", query, nil)
	return wire.OrEmpty(changes), err
}

// Undo undoes changes, or returns what that would write.
func (c *Client) Undo(ctx context.Context, u Undo) (Undone, error) {
	return call[Undone](ctx, c.withTimeout(undoTimeout), http.MethodPost, "/api/v1/undo", nil, u)
}
