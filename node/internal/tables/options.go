package tables

import (
	"fmt"
	"strings"

	"github.com/edgeproxy/edgeproxy/api"
	"github.com/edgeproxy/edgeproxy/crdt/sqlite"
	"github.com/edgeproxy/edgeproxy/internal/force"
	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/mesh/schema"
)

// This file writes the settings of a service, backend or token that have a row each: its options, and
// the tables that extend it by one column. Its functions run in the caller's transaction.
//
//	err := tables.PutOptions(tx, sqlite.Services, "db", tables.OptionChange{Values: schema.Given(patch), Older: older})
//	found, err := tables.DeleteOptions(tx, sqlite.Services, "db")
//
// Package mesh declares and reads them.

// Older returns the names of the POPs of an earlier release. They do not know the options with schema.Column.IsNew.
type Older func() []string

// OptionWriter is a transaction, or a draft of one.
type OptionWriter interface {
	Put(t sqlite.Table, id string, set map[string]any) error
	Delete(t sqlite.Table, id string) (found bool, err error)
	Keys(t sqlite.Table, prefix string) ([]string, error)
}

// OptionChange is a change of the settings of one service, backend or token.
type OptionChange struct {
	Values map[string]any // by key of the API; other keys are ignored
	New    bool           // remove what an earlier row of that name has left behind
	Force  force.Flag     // sets an option although a POP does not know it
	Older  Older          // nil if no other POPs are known
}

// PutOptions writes a change for the row of owner with this key. A default value deletes its row. PutOptions returns a
// *mesh.FieldError for an invalid value, and api.ErrConflict for an option that a POP does not know.
func PutOptions(tx *sqlite.Tx, owner sqlite.Table, key string, change OptionChange) error {
	if change.New {
		// An app keeps its restrictions: they hold without a service, and a new one must not lift them.
		keep := func(option string) bool { return owner.Name == sqlite.Services.Name && schema.Restricts(option) }
		if _, err := deleteExcept(tx, owner, key, keep); err != nil {
			return err
		}
	}
	if err := change.CheckKnown(owner); err != nil {
		return err
	}
	for _, t := range extensions(owner) {
		c := &mesh.Tables.Get(t.Name).Columns[1]
		if err := change.put(tx, c, t, key); err != nil {
			return err
		}
	}
	for _, c := range mesh.Tables.Get(owner.Name).Options {
		if err := change.put(tx, &c, sqlite.Options, schema.OptionID(owner.Name, key, c.Name)); err != nil {
			return err
		}
	}
	return nil
}

// CheckKnown returns an error if the change sets an option that a POP does not know. Removing one is always allowed.
func (change OptionChange) CheckKnown(owner sqlite.Table) error {
	if change.Older == nil {
		return nil
	}
	for _, c := range mesh.Tables.Get(owner.Name).Options {
		if !c.IsNew || c.Stored(change.Values[c.Key()], true) == nil {
			continue
		}
		if older := change.Older(); len(older) > 0 {
			cause := fmt.Errorf("%w: %s is not supported by POP %s", api.ErrConflict, describe(&c), strings.Join(older, ", "))
			refusal := force.WithRemedy(cause, `: upgrade that POP first, or use --force ("force": true in the API)`)
			if err := change.Force.Lift(refusal); err != nil {
				return err
			}
		}
	}
	return nil
}

// describe names an option as files and commands do.
func describe(c *schema.Column) string {
	if c.Flag == "" {
		return "the option " + c.Key()
	}
	return "the option " + c.Key() + " (--" + c.Flag + ")"
}

// put writes the value that the change has for c, if any, to a table that consists of a key and a value.
func (change OptionChange) put(tx *sqlite.Tx, c *schema.Column, t sqlite.Table, id string) error {
	value, given := change.Values[c.Key()]
	if !given {
		return nil
	}
	if value = c.Stored(value, true); value == nil {
		_, err := tx.Delete(t, id)
		return err
	}
	if err := c.Field.Check(value); err != nil {
		return &mesh.FieldError{Field: c.Key(), Message: err.Error()}
	}
	return tx.Put(t, id, map[string]any{t.Columns[1]: value})
}

// DeleteOptions deletes the rows that PutOptions can write for a key, and options that this version does not know. It reports
// whether there were options.
func DeleteOptions(tx OptionWriter, owner sqlite.Table, key string) (found bool, err error) {
	return deleteExcept(tx, owner, key, func(string) bool { return false })
}

func deleteExcept(tx OptionWriter, owner sqlite.Table, key string, keep func(option string) bool) (found bool, err error) {
	for _, t := range extensions(owner) {
		if _, err := tx.Delete(t, key); err != nil {
			return false, err
		}
	}
	ids, err := tx.Keys(sqlite.Options, schema.OptionID(owner.Name, key, ""))
	if err != nil {
		return false, err
	}
	for _, id := range ids {
		if _, of, option := schema.CutOptionID(id); of == key && !keep(option) { // the options of web/a begin like those of web
			if found, err = tx.Delete(sqlite.Options, id); err != nil {
				return false, err
			}
		}
	}
	return found, nil
}

// extensions returns the tables that extend owner by one column.
func extensions(owner sqlite.Table) (list []sqlite.Table) {
	for _, t := range mesh.Tables {
		if t.Extends == owner.Name && len(t.Columns) == 2 {
			list = append(list, sqlite.Table{Name: t.Name, Columns: t.Names()})
		}
	}
	return list
}
