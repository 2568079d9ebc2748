package defaultapps

import (
	"cmp"
	"slices"
	"strings"
	"time"

	"github.com/edgeproxy/edgeproxy/crdt/sqlite"
	"github.com/edgeproxy/edgeproxy/mesh"
)

const (
	// KeptMarks is the number of marks of each kind that stay although their apps are gone. So the next app is not a mesh's first.
	KeptMarks = 1000
	keptFor   = 30 * 24 * time.Hour // after Trim has found an app gone
)

// Trim limits the marks of apps that are gone. It first dates them, and deletes them keptFor later.
//
// That opens nothing. An app that returns afterwards is a new one, and gets the mark closed. A concurrent change that
// brings it back clears the date, and the store lets that write win over the delete. Call Trim only while no POP is
// absent, because an absent one may have backends of the app and never have seen the date.
func Trim(tx *sqlite.Tx, now time.Time) error {
	s, err := Read(tx)
	if err != nil {
		return err
	}
	return cmp.Or(s.trim(tx, mesh.MarkServed, now), s.trim(tx, mesh.MarkClosed, now))
}

// trim is Trim for one kind of mark.
func (s State) trim(tx Tx, kind string, now time.Time) (err error) {
	var gone []string
	for id := range s.marks {
		switch app, isOfKind := strings.CutPrefix(id, kind); {
		case isOfKind && s.apps[app]: // SQL may have brought it back
			err = cmp.Or(err, s.renew(tx, id))
		case isOfKind:
			gone = append(gone, app)
		}
	}
	since := func(app string) int64 { return cmp.Or(goneSince(s.marks[kind+app]), now.UnixMilli()) }
	slices.SortFunc(gone, func(a, b string) int { return cmp.Or(cmp.Compare(since(a), since(b)), cmp.Compare(a, b)) })
	for _, app := range gone[:max(len(gone)-KeptMarks, 0)] {
		// The mark served never outlives the mark closed.
		for _, id := range slices.Compact([]string{mesh.MarkServed + app, kind + app}) {
			switch {
			case now.Sub(time.UnixMilli(since(app))) > keptFor:
				_, deleteErr := tx.Delete(sqlite.DefaultApps, id)
				err = cmp.Or(err, deleteErr)
			case s.has(id) && goneSince(s.marks[kind+app]) == 0:
				err = cmp.Or(err, tx.Put(sqlite.DefaultApps, id, map[string]any{"gone_ms": now.UnixMilli()}))
			}
		}
	}
	return err
}

// renew clears the date that Trim has given a mark.
func (s State) renew(tx Tx, id string) error {
	if !s.has(id) || goneSince(s.marks[id]) == 0 {
		return nil
	}
	return tx.Put(sqlite.DefaultApps, id, map[string]any{"gone_ms": nil})
}

// goneSince returns the date of a mark in ms since 1970, or 0 if it has none.
func goneSince(row []any) int64 {
	ms, _ := sqlite.DefaultApps.Value(row, "gone_ms").(int64)
	return ms
}
