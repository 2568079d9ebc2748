package dns

import (
	"fmt"
	"net/netip"
	"slices"
	"strconv"

	"github.com/edgeproxy/edgeproxy/api"
	"github.com/edgeproxy/edgeproxy/crdt/sqlite"
	"github.com/edgeproxy/edgeproxy/gossip/poplist"
	"github.com/edgeproxy/edgeproxy/mesh"
)

// minNameServers is the number of name servers that a zone needs, so that one of them can be down.
const minNameServers, maxNameServers = 2, 4

// NameServers returns the name servers of the public zones. own are the public addresses of this POP.
func NameServers(records []mesh.DNSRecord, own []netip.Addr, list *poplist.List) []api.NameServer {
	known := slices.Clone(own)
	for _, p := range slices.Concat(list.Peers, list.Absent) {
		known = append(known, p.PublicAddrs...)
	}
	all := []api.NameServer{}
	for _, r := range records {
		if r.Type != "NS" {
			continue
		}
		server := api.NameServer{Name: r.Value, Addrs: []string{}}
		for _, a := range records {
			if a.Name == r.Value && (a.Type == "A" || a.Type == "AAAA") {
				server.Addrs = append(server.Addrs, a.Value)
			}
		}
		server.Problem = serverProblem(server.Addrs, known)
		all = append(all, server)
	}
	return all
}

// serverProblem returns why a name server with these addresses cannot be asked, or "". That happens if
// the POP with this address has got another one, has left or was forgotten.
func serverProblem(addrs []string, known []netip.Addr) string {
	for _, text := range addrs {
		if a, err := netip.ParseAddr(text); err != nil || !slices.Contains(known, a.Unmap()) {
			return "no POP has the address " + text
		}
	}
	return ""
}

// NameServerRows returns the rows of dns_records that make POPs the name servers of the public zones, by
// id. find returns the POP of a name.
func NameServerRows(names []string, find func(name string) (poplist.POP, error)) (map[string]map[string]any, error) {
	if len(names) < minNameServers || len(names) > maxNameServers {
		return nil, &mesh.FieldError{Field: "pops", Message: fmt.Sprintf("give %d to %d POPs, in different locations", minNameServers, maxNameServers)}
	}
	if len(slices.Compact(slices.Sorted(slices.Values(names)))) < len(names) {
		return nil, &mesh.FieldError{Field: "pops", Message: "contains the same POP twice: give different POPs"}
	}
	rows := map[string]map[string]any{}
	for i, name := range names {
		pop, err := find(name)
		if err != nil {
			return nil, err
		}
		if len(pop.PublicAddrs) == 0 {
			return nil, fmt.Errorf("%w: POP %s has no public address: start it with --public-addr", api.ErrConflict, name)
		}
		if !pop.NameServer {
			return nil, fmt.Errorf("%w: POP %s does not answer for the public zones: start it with --public-zone", api.ErrConflict, name)
		}
		server := "ns" + strconv.Itoa(i+1)
		rows[server] = map[string]any{"name": nil, "type": "NS", "value": server}
		for _, a := range pop.PublicAddrs {
			kind := "A"
			if a.Is6() {
				kind = "AAAA"
			}
			rows[server+" "+kind] = map[string]any{"name": server, "type": kind, "value": a.String()}
		}
	}
	return rows, nil
}

// ReplaceNameServers writes the rows, and deletes those of the name servers before. records are the
// current records.
func ReplaceNameServers(tx *sqlite.Tx, records []mesh.DNSRecord, rows map[string]map[string]any) error {
	for _, r := range records {
		if _, stays := rows[r.ID]; stays || !isServerRecord(r, records) {
			continue
		}
		if _, err := tx.Delete(sqlite.DNSRecords, r.ID); err != nil {
			return err
		}
	}
	for id, row := range rows {
		if err := tx.Put(sqlite.DNSRecords, id, row); err != nil {
			return err
		}
	}
	return nil
}

// isServerRecord reports whether a record names a name server or is its address.
func isServerRecord(r mesh.DNSRecord, all []mesh.DNSRecord) bool {
	return r.Type == "NS" || (r.Type == "A" || r.Type == "AAAA") &&
		slices.ContainsFunc(all, func(ns mesh.DNSRecord) bool { return ns.Type == "NS" && ns.Value == r.Name })
}
