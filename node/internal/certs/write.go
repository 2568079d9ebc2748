package certs

import (
	"github.com/edgeproxy/edgeproxy/crdt/sqlite"
	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/node/internal/certs/acme"
)

// write writes the rows of certificates and of their private keys.
func write(tx *sqlite.Tx, c acme.Change) error {
	for _, x := range c.Certs {
		if err := tx.Put(sqlite.Certs, x.ID, x.Columns()); err != nil {
			return err
		}
	}
	for id, orders := range c.Orders {
		if err := tx.Put(sqlite.CertOrders, id, orders.Columns()); err != nil {
			return err
		}
	}
	for k, sealed := range c.Keys {
		if err := tx.Put(sqlite.CertKeys, k.ID(), map[string]any{"sealed": sealed}); err != nil {
			return err
		}
	}
	for _, k := range c.DeletedKeys {
		if _, err := tx.Delete(sqlite.CertKeys, k.ID()); err != nil {
			return err
		}
	}
	for id, renew := range c.Renewals {
		if err := tx.Put(sqlite.Certs, id, map[string]any{"renew_ms": renew.UnixMilli()}); err != nil {
			return err
		}
	}
	if c.NewDomain != "" {
		if err := tx.Put(sqlite.Certs, mesh.CertID([]string{c.NewDomain}), map[string]any{"names": c.NewDomain}); err != nil {
			return err
		}
	}
	for _, id := range c.DeletedCerts {
		for _, table := range []sqlite.Table{sqlite.CertOrders, sqlite.Certs} {
			if _, err := tx.Delete(table, id); err != nil {
				return err
			}
		}
	}
	return nil
}
