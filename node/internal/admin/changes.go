package admin

import (
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"strings"
	"time"

	"github.com/edgeproxy/edgeproxy/api"
	"github.com/edgeproxy/edgeproxy/crdt"
	"github.com/edgeproxy/edgeproxy/crdt/history"
	"github.com/edgeproxy/edgeproxy/crdt/sqlite"
	"github.com/edgeproxy/edgeproxy/node/internal/admin/effects"
	"github.com/edgeproxy/edgeproxy/node/internal/tables/defaultapps"
)

// This file lists the changes of rows with their authors, and reverts changes.
//
//	all, err := admin.ListChanges(ctx, store, api.ChangeQuery{Table: "backends"}, now)
//	undone, err := a.UndoChanges(ctx, api.Undo{Changes: []string{all[0].Change}, Write: true}, refresh)
//
// Package crdt/sqlite stores the changes. Package history decides which writes revert a change.

const (
	defaultChanges = 100    // default number in an answer
	shownCells     = 1000   // of each change, in a list of changes
	maxCells       = 50_000 // of a single one

	// recordWait lets a script find its last write. It is short, because a POP with a full disk makes no records.
	recordWait = time.Second
)

// ListChanges returns the changes that q selects, the latest first. now returns mesh time.
func ListChanges(ctx context.Context, store *sqlite.Store, q api.ChangeQuery, now func() time.Time) ([]api.Change, error) {
	query := sqlite.ChangeQuery{ID: q.Change, Table: q.Table, Key: q.ID, Limit: q.Limit, Wait: recordWait}
	if q.Since > 0 {
		query.Since = now().Add(-q.Since).UnixMilli()
	}
	cells := shownCells
	if q.Change != "" {
		cells = maxCells
	} else if q.Limit == 0 {
		query.Limit = defaultChanges
	}
	found, err := listedChanges(ctx, store, query)
	if err != nil {
		return nil, apiError(err)
	}
	all := make([]api.Change, len(found))
	for i, c := range found {
		all[i] = api.Change{
			Change: c.ID, At: time.UnixMilli(c.At).UTC(), POP: c.POP(), By: c.Author.Name, Via: c.Author.Via, Undoes: strings.Fields(c.Author.Undoes),
			Rows: len(c.Rows), Cells: cellsOf(c.Rows, cells), Result: c.result, Steps: c.steps,
		}
	}
	return all, nil
}

// listedChanges returns the changes that a query selects. If it selects by time alone, each deploy is one entry.
func listedChanges(ctx context.Context, store *sqlite.Store, query sqlite.ChangeQuery) (all []*listedChange, err error) {
	found, err := store.Changes(ctx, query)
	isFiltered := query.ID != "" || query.Table != "" || query.Key != ""
	hasDeploy := slices.ContainsFunc(found, func(c history.Change) bool { return stepOf(c) != noStep })
	if err != nil || isFiltered || !hasDeploy {
		for _, c := range found {
			all = append(all, &listedChange{Change: c})
		}
		return all, err
	}
	limit := query.Limit
	query.Limit = (min(limit, math.MaxInt32) + 1) * maxSteps
	found, err = store.Changes(ctx, query)
	all = foldDeploys(found)
	return all[:min(len(all), limit)], err
}

// UndoChanges reverts changes, or only returns what that would change if u.Write is false. When it returns, the
// routing snapshot has the result: refresh waits until the snapshot has all changes that were written before.
func (a *Admin) UndoChanges(ctx context.Context, u api.Undo, refresh func(context.Context) error) (undone api.Undone, err error) {
	err = a.judged(ctx, u.Force, func(j *judge) error {
		undone, err = a.undo(ctx, u, refresh, j)
		return err
	})
	return undone, err
}

func (a *Admin) undo(ctx context.Context, u api.Undo, refresh func(context.Context) error, j *judge) (api.Undone, error) {
	author, _ := history.AuthorOf(ctx)
	effectsOf := a.watchUndo(ctx, j)
	done, err := a.db.Store().Undo(ctx, u.Changes, author, u.Write, func(tx *sqlite.Tx, undo func() error) error {
		marks := defaultapps.Keeper{Current: a.router.Snapshot()}
		if err := marks.KeepForUndo(tx, undo); err != nil {
			return err
		}
		return j.checkAll(tx)
	})
	if err == nil && done.ID != "" {
		err = refresh(context.WithoutCancel(ctx))
	}
	var report effects.Report
	if err == nil && len(done.Writes) > 0 {
		report, err = effectsOf(done.Writes, u.Write)
	}
	if err != nil {
		return api.Undone{}, apiError(err)
	}
	view := api.Undone{Change: done.ID, Rows: len(done.Writes), Cells: cellsOf(done.Writes, shownCells), Skipped: []api.Skipped{}}
	view.Warnings, view.Notes = report.Warnings, report.Notes
	for _, s := range done.Skipped {
		left := api.Skipped{Table: s.Table, Key: keyText(s.Key), Column: s.Column, Reason: string(s.Reason), POP: s.Since.Origin.Node}
		if s.Since.Time > crdt.Floor {
			left.At = time.UnixMilli(s.Since.Time.Milli()).UTC()
		}
		view.Skipped = append(view.Skipped, left)
	}
	return view, nil
}

// apiError converts an error of the store to one of the API.
func apiError(err error) error {
	if errors.Is(err, api.ErrConflict) {
		return err
	}
	if id, ok := errors.AsType[sqlite.NoChange](err); ok {
		return api.NotFound("change", string(id)+": \"edgeproxy history\" lists the changes")
	}
	if errors.As(err, new(sqlite.IncompleteChange)) {
		return fmt.Errorf("%w: %w", api.ErrConflict, err)
	}
	return fmt.Errorf("%w: %w", api.ErrUnavailable, err)
}

// cellsOf returns the changed cells of rows, up to a number.
func cellsOf(rows []history.Row, most int) []api.Cell {
	cells := []api.Cell{}
	for _, r := range rows {
		if len(cells) >= most {
			break
		}
		key := keyText(r.Key)
		if r.Existed != r.Exists {
			cell := api.Cell{Table: r.Table, Key: key, Column: sqlite.KeyColumn(r.Table)}
			if r.Exists {
				cell.New = key
			} else {
				cell.Old = key
			}
			cells = append(cells, cell)
		}
		for _, c := range r.Cells {
			cells = append(cells, api.Cell{Table: r.Table, Key: key, Column: c.Column, Old: c.Old.Any(), New: c.New.Any()})
		}
	}
	return cells
}

// keyText returns a primary key as text. A key that is not text is shown as in SQL.
func keyText(key crdt.Value) string {
	if text, ok := key.Any().(string); ok {
		return text
	}
	return key.String()
}
