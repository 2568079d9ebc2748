package datalayer

import "github.com/edgeproxy/edgeproxy/node/internal/poplist"

// POPs implements poplist.Source.
func (d *Database) POPs() *poplist.List {
	if r := d.Replication(); r != nil {
		return r.POPs()
	}
	return &poplist.List{}
}
