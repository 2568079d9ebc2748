// Package conflicts finds the concurrent changes that an operator must learn of: an update that loses to a removal,
// and two changes to the access of one app, which can together open what neither has opened alone.
//
//	local, remote := conflicts.Describe(id, writes), conflicts.Describe(otherID, otherWrites)
//	notes := conflicts.Between(local, remote) // if neither knew of the other
//	if next.IsAbout(notes[0]) { notes[0].End() }
//
// The caller decides which changes were concurrent. The package does no I/O.
package conflicts

import (
	"fmt"
	"strings"
	"time"

	"github.com/edgeproxy/edgeproxy/crdt"
	"github.com/edgeproxy/edgeproxy/crdt/history"
)

const (
	lifetime    = 24 * time.Hour  // after which a note ends by itself
	minLifetime = 5 * time.Second // so that it is logged, although a script makes its next change at once
)

// Note describes a conflict.
type Note struct {
	Removed crdt.Key // the row whose update, or whose copy in a first file, is lost; zero for changes to access
	App     string   // "" for a token, and for client rules of all apps
	Text    string

	Found, Until int64 // mesh time, in milliseconds since 1970

	// DropsGuard is set if one of two changes to access has dropped a guard, so that the app may be public. The note
	// then outlasts Until, and is kept until that access changes again.
	DropsGuard bool
}

// IsKept reports whether the note is still needed at a mesh time.
func (n Note) IsKept(now int64) bool { return n.DropsGuard || n.Until >= now }

// IsLostUpdate reports whether the note is about an update that has lost to a removal.
func (n Note) IsLostUpdate() bool { return n.Removed != crdt.Key{} }

// RemovedID returns the primary key of the removed row.
func (n Note) RemovedID() string { return idOf(n.Removed) }

// Subject names the app or the token that the note is about.
func (n Note) Subject() string {
	switch {
	case n.Removed.Table == "tokens":
		return nameOf(n.Removed)
	case n.App != "":
		return n.App
	case n.IsLostUpdate() && n.Removed.Table != "client_rules":
		return "(no app)"
	}
	return "all apps"
}

// Begin sets the time at which the note was found.
func (n *Note) Begin(now int64) { n.Found, n.Until = now, now+lifetime.Milliseconds() }

// End ends the note as soon as it can have been logged.
func (n *Note) End() { n.Until = n.Found + minLifetime.Milliseconds() }

// LostUpdate returns the note about a row that one POP has removed, and another has changed.
func LostUpdate(row crdt.Key, app, removedAt, changedAt string) Note {
	return Note{Removed: row, App: app, Text: fmt.Sprintf("%s was removed at %s, so its change at %s is lost", nameOf(row), removedAt, changedAt)}
}

// IgnoredRow returns the note about a row that one POP has removed, and that another has in its first file.
func IgnoredRow(row crdt.Key, app, removedAt, fileAt string) Note {
	text := fmt.Sprintf(`%s was removed at %s, so its row in the first routing.db of %s is ignored; if you need it, add it again, as by "edgeproxy apply"`,
		nameOf(row), removedAt, fileAt)
	if row.Table == "backends" {
		text += ", but not without the service that guards it"
	}
	return Note{Removed: row, App: app, Text: text}
}

// ForkedRemoval returns the note about a service that a removal in another mesh has deleted. change is the ID of that
// removal, or "" if it is not known.
func ForkedRemoval(service crdt.Key, removedAt, change string) Note {
	remedy := `"edgeproxy undo" that removal`
	if change != "" {
		remedy = "run: edgeproxy undo " + change
	}
	text := fmt.Sprintf("%s was removed at %s, which also deletes its restored copy; if you need the service, %s",
		nameOf(service), removedAt, remedy)
	return Note{Removed: service, App: idOf(service), Text: text}
}

// nameOf returns a text such as "service web". It leaves out the id of a client rule, which can be a client's address.
func nameOf(row crdt.Key) string {
	if row.Table == "client_rules" {
		return "a client rule"
	}
	return strings.ReplaceAll(strings.TrimSuffix(row.Table, "s"), "_", " ") + " " + idOf(row)
}

// Change is a change of the history, or a part of it, reduced to what can conflict.
type Change struct {
	ID   string    // POP:number
	Time crdt.Time // of its latest write

	removed, updated map[crdt.Key]string // services, backends and tokens, with their apps
	access           map[string]access   // by app
	subjects         map[string]bool     // see Note.Subject
}

// Describe returns the change that has made these writes.
func Describe(id string, writes []Write) Change {
	c := Change{ID: id, removed: map[crdt.Key]string{}, updated: map[crdt.Key]string{}, access: map[string]access{}, subjects: map[string]bool{}}
	for _, w := range writes {
		c.Time = max(c.Time, w.Time)
		if isRuleForOneAddress(w) { // scripts ban and release addresses at all POPs at any time
			continue
		}
		owner, app := w.Owner.Key, w.App()
		switch w.Owner.Table {
		case "services", "backends", "tokens":
			c.subjects[Note{Removed: owner, App: app}.Subject()] = true
			if w.Exists {
				c.updated[owner] = app
			} else if w.Table == w.Owner.Table {
				c.removed[owner] = app
			}
		case "client_rules":
			c.subjects[Note{App: app}.Subject()] = true
		}
		if effect := effectOf(w); effect != 0 {
			if isGuardDropped(w) {
				effect |= dropsGuard
			}
			c.access[app] = c.access[app].with(effect, w)
		}
	}
	return c
}

// IsAbout reports whether the change is about the subject of a note.
func (c Change) IsAbout(n Note) bool { return c.subjects[n.Subject()] }

// ChangesAccessOf reports whether the change decides anew who reaches the app of a note.
func (c Change) ChangesAccessOf(n Note) bool {
	return c.access[n.App].effect&changesWay != 0 || c.access[""].effect&dropsGuard != 0
}

// dropsGuardOf reports whether the change drops a guard of an app, or one of all apps.
func (c Change) dropsGuardOf(app string) bool {
	return (c.access[app].effect|c.access[""].effect)&dropsGuard != 0
}

func (c Change) pop() string {
	pop, _, _ := history.CutID(c.ID)
	return pop
}

// Between returns the notes about two changes that did not know of each other. The caller must drop a lost update
// unless its row is removed: the removal may be one that does not win, or the row may have been added again.
func Between(earlier, later Change) (notes []Note) {
	for _, pair := range [][2]Change{{earlier, later}, {later, earlier}} {
		remover, updater := pair[0], pair[1]
		for row, app := range remover.removed {
			if _, isUpdated := updater.updated[row]; isUpdated {
				notes = append(notes, LostUpdate(row, app, remover.pop(), updater.pop()))
			}
		}
	}
	for _, app := range crossedApps(earlier.access, later.access) {
		n := Note{App: app, DropsGuard: earlier.dropsGuardOf(app) || later.dropsGuardOf(app)}
		n.Text = fmt.Sprintf("the access to %s was changed at two POPs at once, by %s and %s; together they may admit clients that neither did",
			n.Subject(), earlier.ID, later.ID)
		notes = append(notes, n)
	}
	return notes
}
