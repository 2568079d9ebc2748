package api

import (
	"context"
	"fmt"
	"net/http"
	"net/url"
	"strconv"
	"strings"
	"time"

	"github.com/edgeproxy/edgeproxy/crdt/history"
	"github.com/edgeproxy/edgeproxy/internal/human"
	"github.com/edgeproxy/edgeproxy/mesh"
)

// History contains the changes that operators made on all POPs. Implementations are safe for
// concurrent use.
type History interface {
	Changes(ctx context.Context, q ChangeQuery) ([]Change, error) // the latest first
	Undo(ctx context.Context, u Undo) (Undone, error)             // ErrNotFound
	// LossesSince returns a warning for each app that has lost most of its serving backends because
	// of changes since start.
	LossesSince(ctx context.Context, start time.Time) []string
}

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
	Via    string    `json:"via"`              // api, cli, sqlite3, undo or restore
	Undoes []string  `json:"undoes,omitempty"` // IDs of the changes that it undoes
	Rows   int       `json:"rows"`             // number of rows
	Cells  []Cell    `json:"cells"`            // if there are many rows, only of the first ones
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
	Write   bool     `json:"write"` // false: change nothing, only return what an undo would write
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

// warningHeader is a response header with a warning about a change, for responses without a body.
const warningHeader = "Edgeproxy-Warning"

// noteHeader is like warningHeader, for what else clients notice.
const noteHeader = "Edgeproxy-Note"

// effectWatcher is a POP that can say what a change does to clients.
type effectWatcher interface {
	WatchEffects(backends ...string) func() (warnings, notes []string)
}

// watchEffects is called before a change whose response has no place for warnings. The function that it returns is
// called after the change, and sets the headers.
func (s *Server) watchEffects(w http.ResponseWriter, backends ...string) func() {
	pop, ok := s.pop.(effectWatcher)
	if !ok {
		return func() {}
	}
	effects := pop.WatchEffects(backends...)
	return func() { w.Header()[warningHeader], w.Header()[noteHeader] = effects() }
}

// userHeader is a request header with the user of the command line, as user@machine.
const userHeader = "Edgeproxy-User"

// withAuthor returns r with the author of its changes in the context, for the history. token is the
// name of the request's token, or "" if it has none.
func withAuthor(r *http.Request, token string) *http.Request {
	a := history.Author{Name: token, Via: history.ViaAPI}
	if user := r.Header.Get(userHeader); user != "" {
		a.Via = history.ViaCLI
		if token == "" {
			a.Name = mesh.Shorten(user, 128)
		}
	}
	return r.WithContext(history.WithAuthor(r.Context(), a))
}

// lossesSince returns the warnings of History.LossesSince, or none without a history.
func (s *Server) lossesSince(ctx context.Context, start time.Time) []string {
	if s.cfg.History == nil {
		return nil
	}
	return s.cfg.History.LossesSince(ctx, start)
}

func (s *Server) changes(w http.ResponseWriter, r *http.Request) {
	query, err := parseParameters(r, "change", "since", "table", "id", "limit")
	q := ChangeQuery{Change: query.Get("change"), Table: query.Get("table"), ID: query.Get("id")}
	if text := query.Get("since"); err == nil && text != "" {
		if q.Since, err = human.ParseDuration(text); err != nil || q.Since < 0 {
			err = &mesh.FieldError{Field: "since", Message: strconv.Quote(text) + " is not a duration, such as 90s, 15m or 24h"}
		}
	}
	if err == nil {
		q.Limit, err = parseLimit(query)
	}
	var changes []Change
	if err == nil {
		changes, err = s.cfg.History.Changes(r.Context(), q)
	}
	s.respond(w, http.StatusOK, orEmpty(changes), err)
}

// maxUndone is the number of changes that the store can undo at once.
const maxUndone = 100

func (s *Server) undo(w http.ResponseWriter, r *http.Request) {
	body, err := decode[Undo](http.MaxBytesReader(w, r.Body, maxBody))
	if err == nil && len(body.Changes) == 0 {
		err = &mesh.FieldError{Field: "changes", Message: "the list is empty: give the changes to undo; GET /api/v1/history lists the changes"}
	}
	if n := len(body.Changes); n > maxUndone {
		err = &mesh.FieldError{Field: "changes", Message: fmt.Sprintf("%d changes are too many for one undo: the limit is %d", n, maxUndone)}
	}
	var undone Undone
	start := time.Now()
	if err == nil {
		undone, err = s.cfg.History.Undo(r.Context(), body)
	}
	if err == nil && undone.Change != "" {
		undone.Warnings = append(undone.Warnings, s.lossesSince(r.Context(), start)...)
		s.log.Info().Str("undone", strings.Join(body.Changes, " ")).Str("change", undone.Change).Int("rows", undone.Rows).Msg("an admin API request has undone earlier changes")
	}
	s.respond(w, http.StatusOK, undone, err)
}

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
	return orEmpty(changes), err
}

// Undo undoes changes, or returns what that would write.
func (c *Client) Undo(ctx context.Context, u Undo) (Undone, error) {
	return call[Undone](ctx, c.withTimeout(undoTimeout), http.MethodPost, "/api/v1/undo", nil, u)
}
