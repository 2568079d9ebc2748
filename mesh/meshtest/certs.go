package meshtest

import "github.com/edgeproxy/edgeproxy/mesh"

// Certs returns certificates and the copies of their keys as a snapshot has them. It sets their IDs.
func Certs(all []mesh.Cert, sealed map[mesh.CertKey]string) mesh.Certs {
	return mesh.NewSnapshot(Self, CertRows(all, sealed), nil).Certs
}

// CertRows returns the rows of certificates and of the copies of their keys.
func CertRows(all []mesh.Cert, sealed map[mesh.CertKey]string) (rows mesh.Rows) {
	for _, c := range all {
		id := mesh.CertID(c.Names)
		rows.Certs = append(rows.Certs, rowOf("certs", id, c.Columns()))
		rows.CertOrders = append(rows.CertOrders, rowOf("cert_orders", id, c.Orders.Columns()))
	}
	for k, text := range sealed {
		rows.CertKeys = append(rows.CertKeys, []any{k.ID(), text})
	}
	return rows
}

// rowOf returns a row with all columns of its table.
func rowOf(table, key string, columns map[string]any) []any {
	row := []any{key}
	for _, name := range mesh.Tables.Get(table).Names()[1:] {
		row = append(row, columns[name])
	}
	return row
}
