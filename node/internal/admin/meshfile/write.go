package meshfile

import (
	"time"

	"github.com/edgeproxy/edgeproxy/crdt/sqlite"
	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/mesh/schema"
	"github.com/edgeproxy/edgeproxy/node/internal/dns"
	"github.com/edgeproxy/edgeproxy/node/internal/tables"
	"github.com/edgeproxy/edgeproxy/node/internal/tables/defaultapps"
)

// Write makes the changes. tx is the transaction in which the plan was made. Client rules get the author and the time.
func (p *Plan) Write(tx defaultapps.Tx, author string, now time.Time) error {
	if p.isEmpty() {
		return nil
	}
	return p.keepMarks(tx, func() error {
		if err := p.writeEntries(tx, author, now); err != nil {
			return err
		}
		return p.writeDefaultApps(tx)
	})
}

func (p *Plan) isEmpty() bool { return len(p.changes)+len(p.opened)+len(p.closed) == 0 }

func (p *Plan) writeEntries(tx tables.OptionWriter, author string, now time.Time) (err error) {
	for _, c := range p.changes {
		switch {
		case c.wanted == nil:
			err = c.remove(tx)
		case c.section == ruleSection:
			err = c.put(tx, map[string]any{"until_ms": nil, "author": author, "created_ms": now.UnixMilli()})
		default:
			err = c.put(tx, map[string]any{})
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// Snapshot returns the snapshot that Write would lead to. current is that of the POP.
func (p *Plan) Snapshot(current *mesh.Snapshot) (*mesh.Snapshot, error) {
	if p.isEmpty() {
		return current, nil
	}
	draft, err := tables.NewDraft(p.rows)
	if err == nil {
		err = p.Write(draft, "", time.Now())
	}
	if err != nil {
		return nil, err
	}
	return draft.Snapshot(current), nil
}

// put writes the changed keys. columns are further ones for the table of the section.
func (c change) put(tx tables.OptionWriter, columns map[string]any) error {
	id, own := c.old.id, c.section.table
	isNew := !c.old.exists || c.replacesDeletedRow()
	if isNew && c.section == backendSection {
		if err := tables.MakeRoom(tx, id); err != nil {
			return err
		}
	}
	for i := range c.section.settings {
		if s := &c.section.settings[i]; s.table.Name == own.Name && isNew {
			columns[s.Name] = c.wanted.values[s.Key()]
		}
	}
	for _, s := range c.keys {
		if value := c.wanted.values[s.Key()]; s.table.Name == own.Name {
			columns[s.Name] = value
		} else if err := s.put(tx, own, id, value); err != nil {
			return err
		}
	}
	return tx.Put(own, id, columns)
}

// replacesDeletedRow reports whether the change adds a backend that has a row with deleted=1.
func (c change) replacesDeletedRow() bool {
	isDeleted := func(e *entry) bool { return e.values["deleted"] != nil && e.values["deleted"] != int64(0) }
	return isDeleted(c.old) && !isDeleted(c.wanted)
}

// put writes a setting that is not a column of the table owner. If it has a row of its own, nil deletes that.
func (s *setting) put(tx tables.OptionWriter, owner sqlite.Table, id string, value any) error {
	column := s.Name
	if s.table.Name == sqlite.Options.Name {
		id, column = schema.OptionID(owner.Name, id, s.Name), s.table.Columns[1]
	}
	if value == nil && len(s.table.Columns) == 2 {
		_, err := tx.Delete(s.table, id)
		return err
	}
	return tx.Put(s.table, id, map[string]any{column: value})
}

func (c change) remove(tx tables.OptionWriter) error {
	if c.section == backendSection {
		return tables.DeleteBackend(tx, c.old.id)
	}
	if _, err := tables.DeleteOptions(tx, c.section.table, c.old.id); err != nil {
		return err
	}
	_, err := tx.Delete(c.section.table, c.old.id)
	return err
}

// newID returns the primary key of a new entry. POPs that apply the same file at the same time write the same row.
func (s *section) newID(e *entry) string {
	if s == recordSection {
		return dns.RecordID(recordOf(e))
	}
	return e.name
}
