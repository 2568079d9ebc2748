package lab

import (
	"context"
	"database/sql"
	"fmt"
	"maps"
	"slices"
	"sync"

	"github.com/edgeproxy/edgeproxy/crdt/sqlite"
)

// openSQL opens the routing.db of a POP like any other program, such as sqlite3: with one
// connection that waits for locks, as with ".timeout 5000".
func openSQL(path string) (*sql.DB, error) {
	db, err := sql.Open(sqlite.Driver, path)
	if err != nil {
		return nil, fmt.Errorf("cannot open %s: %w", path, err)
	}
	db.SetMaxOpenConns(1)
	if _, err := db.Exec("PRAGMA busy_timeout=5000"); err != nil {
		_ = db.Close()
		return nil, fmt.Errorf("cannot open %s: %w", path, err)
	}
	return db, nil
}

// columns are the columns that the lab writes and checks at its end.
var columns = []string{"app", "region", "port", "healthy", "weight", "soft_limit", "hard_limit", "draining"}

// writtenRows are the rows of backends as the lab has written them, on whichever POP. At the end
// every routing.db must have the same.
type writtenRows struct {
	mu         sync.Mutex
	rows       map[string]map[string]any
	writeCount int
}

func (w *writtenRows) set(id, column string, value any) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.rows[id] == nil {
		w.rows[id] = map[string]any{"draining": int64(0)}
	}
	w.rows[id][column] = value
	w.writeCount++
}

func (w *writtenRows) writes() int {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.writeCount
}

func (w *writtenRows) value(id, column string) int64 {
	w.mu.Lock()
	defer w.mu.Unlock()
	n, _ := w.rows[id][column].(int64)
	return n
}

// compareFile returns the first difference between a POP's database and the written rows, or "" if
// there is none.
func (w *writtenRows) compareFile(ctx context.Context, db *sql.DB) (string, error) {
	rows, err := db.QueryContext(ctx, `SELECT id, app, region, port, healthy, weight, soft_limit, hard_limit, coalesce(draining, 0)
		FROM backends LEFT JOIN backend_options USING (id)`)
	if err != nil {
		return "", fmt.Errorf("cannot read the rows that the lab wrote: %w", err)
	}
	defer rows.Close()
	found := map[string]map[string]any{}
	for rows.Next() {
		var id string
		values := make([]any, len(columns))
		targets := []any{&id}
		for i := range values {
			targets = append(targets, &values[i])
		}
		if err := rows.Scan(targets...); err != nil {
			return "", fmt.Errorf("cannot read the rows that the lab wrote: %w", err)
		}
		found[id] = map[string]any{}
		for i, c := range columns {
			if text, ok := values[i].([]byte); ok { // with some drivers
				values[i] = string(text)
			}
			found[id][c] = values[i]
		}
	}
	if err := rows.Err(); err != nil {
		return "", fmt.Errorf("cannot read the rows that the lab wrote: %w", err)
	}
	return w.firstDifference(found), nil
}

func (w *writtenRows) firstDifference(found map[string]map[string]any) string {
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, id := range slices.Sorted(maps.Keys(found)) {
		if w.rows[id] == nil {
			return id + " was never written"
		}
	}
	for _, id := range slices.Sorted(maps.Keys(w.rows)) {
		if found[id] == nil {
			return id + " is missing"
		}
		for _, c := range columns {
			if want, got := fmt.Sprint(w.rows[id][c]), fmt.Sprintf("%v", found[id][c]); want != got {
				return fmt.Sprintf("%s.%s is %s, but %s was written", id, c, got, want)
			}
		}
	}
	return ""
}
