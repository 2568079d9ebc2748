package dns

import (
	"context"
	"crypto/sha256"
	"fmt"
	"net/netip"
	"slices"
	"strings"

	"github.com/edgeproxy/edgeproxy/api"
	"github.com/edgeproxy/edgeproxy/crdt/sqlite"
	"github.com/edgeproxy/edgeproxy/internal/netx"
	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/node/internal/datalayer"
	"github.com/edgeproxy/edgeproxy/proxy/route"
)

// Records lists and changes the records of the public zones, also on a POP without a DNS server.
type Records struct {
	Zones  []string // the public zones of this POP
	Router *route.Router
	DB     *datalayer.Database
}

// rows returns the records without the challenges of certificate authorities, which have no rows.
func (s Records) rows() []mesh.DNSRecord {
	return slices.DeleteFunc(slices.Clone(s.Router.Snapshot().DNSRecords), func(r mesh.DNSRecord) bool {
		return strings.HasPrefix(r.ID, "acme ") && strings.HasPrefix(r.Name, "_acme-challenge")
	})
}

// DNSRecords carries out api.Client.DNSRecords.
func (s Records) DNSRecords(context.Context) (all []api.DNSRecord, _ error) {
	for _, r := range s.rows() {
		all = append(all, api.DNSRecord{Name: r.Name, Type: r.Type, Value: r.Value})
	}
	slices.SortFunc(all, func(a, b api.DNSRecord) int {
		return strings.Compare(a.Name+" "+a.Type+a.Value, b.Name+" "+b.Type+b.Value)
	})
	return all, nil
}

// parse returns the record in the form of the table. Its name may include the zone.
func (s Records) parse(given api.DNSRecord) (mesh.DNSRecord, error) {
	name := strings.ToLower(given.Name)
	for _, zone := range s.Zones {
		if rest, found := strings.CutSuffix("."+strings.TrimSuffix(name, "."), "."+zone); found {
			name = strings.TrimPrefix(rest, ".")
			break
		}
	}
	r, err := mesh.ParseDNSRecord([]any{"new", name, given.Type, given.Value})
	r.ID = RecordID(r)
	return r, err
}

// RecordID returns the id of a new row for a record. It is the same at every POP.
func RecordID(r mesh.DNSRecord) string {
	return fmt.Sprintf("%s %s %.4x", r.Type, r.Name, sha256.Sum256([]byte(r.Value)))
}

// AddDNSRecord carries out api.Client.AddDNSRecord. Adding a record again changes nothing.
func (s Records) AddDNSRecord(ctx context.Context, given api.DNSRecord) (api.DNSRecord, error) {
	r, err := s.parse(given)
	if err != nil {
		return api.DNSRecord{}, err
	}
	for _, old := range s.rows() {
		if old.Name == r.Name && old.Type == r.Type && old.Value == r.Value {
			r.ID = old.ID
		} else if Conflict(r, old) {
			return api.DNSRecord{}, fmt.Errorf("%w: the new DNS record of the name %s conflicts with the existing record %s %s; first run: edgeproxy dns record remove '%[2]s' %[3]s", api.ErrConflict, r.Name, old.Type, mesh.Shorten(old.Value, 60))
		}
	}
	err = s.DB.Write(ctx, func(tx *sqlite.Tx) error {
		return tx.Put(sqlite.DNSRecords, r.ID, map[string]any{"name": r.Name, "type": r.Type, "value": r.Value})
	})
	return api.DNSRecord{Name: r.Name, Type: r.Type, Value: r.Value, Warnings: s.advice(r)}, err
}

// Conflict reports whether two different records cannot both exist.
func Conflict(a, b mesh.DNSRecord) bool {
	return a.Name == b.Name && (excludes(a, b) || excludes(b, a))
}

// excludes reports whether a name with record a cannot also have b.
func excludes(a, b mesh.DNSRecord) bool {
	return a.Type == "CNAME" || a.Type == "ALIAS" && (b.Type == "ALIAS" || b.Type == "A" || b.Type == "AAAA")
}

// advice returns why a valid record may not do what the operator wants.
func (s Records) advice(r mesh.DNSRecord) (all []string) {
	if len(s.Zones) == 0 {
		all = append(all, "this POP has no public zone: start it with --public-zone")
	}
	if addr, err := netip.ParseAddr(r.Value); err == nil && r.Type != "TXT" && netx.IsPrivate(addr) {
		all = append(all, r.Value+" is a private address: clients on the internet cannot reach it")
	}
	return all
}

// RemoveDNSRecords carries out api.Client.RemoveDNSRecords.
func (s Records) RemoveDNSRecords(ctx context.Context, given api.DNSRecord) (removed []api.DNSRecord, err error) {
	want, _ := s.parse(given) // an invalid name or value matches no record
	rows := slices.DeleteFunc(s.rows(), func(r mesh.DNSRecord) bool {
		return r.Name != want.Name || r.Type != want.Type || given.Value != "" && r.Value != want.Value
	})
	if len(rows) == 0 {
		return nil, api.NotFound("record", mesh.Shorten(strings.TrimSpace(given.Name+" "+given.Type+" "+given.Value), 200))
	}
	for _, r := range rows {
		removed = append(removed, api.DNSRecord{Name: r.Name, Type: r.Type, Value: r.Value})
	}
	return removed, s.DB.Write(ctx, func(tx *sqlite.Tx) error {
		for _, r := range rows {
			if _, err := tx.Delete(sqlite.DNSRecords, r.ID); err != nil {
				return err
			}
		}
		return nil
	})
}
