package mesh

import (
	"cmp"
	"fmt"
	"net/netip"
	"regexp"
	"slices"
	"strings"
	"sync"

	"github.com/edgeproxy/edgeproxy/internal/schema"
)

var dnsRecords = &schema.Table{Name: "dns_records", Help: "Records of the public zones, beside those of the apps. A row with an invalid value is ignored.", Columns: []schema.Column{
	keyColumn("id", "any name for the row", func(r *DNSRecord) *string { return &r.ID }),
	{Name: "name", Help: "the name without its zone, such as ns1", Default: "@, the zone itself",
		Field: field(convert(anyText, "up to 100 bytes", parseRecordName), func(r *DNSRecord) *string { return &r.Name })},
	{Name: "type", Help: "NS, A, AAAA, TXT, CAA or ALIAS",
		Field: field(anyText, func(r *DNSRecord) *string { return &r.Type })},
	{Name: "value", Help: "as in a zone file; for NS a name without its zone, for ALIAS the name of an app",
		Field: field(anyText, func(r *DNSRecord) *string { return &r.Value })},
}}

// DNSRecord is a record that an operator has added to the public DNS zones.
type DNSRecord struct {
	ID    string
	Name  string // lower case, relative to the zone; "@" is the zone itself
	Type  string // NS, A, AAAA, TXT, CAA or ALIAS
	Value string // as in a zone file; for NS a name relative to the zone, for ALIAS the name of an app
}

// maxDNSText is the maximum length of a TXT record in bytes.
const maxDNSText = 255

// dnsName and dnsCAA are compiled when a row needs them, because few meshes have such rows.
var (
	dnsName = sync.OnceValue(func() *regexp.Regexp {
		return regexp.MustCompile(`^(@|[a-z0-9_]([a-z0-9_-]{0,61}[a-z0-9])?(\.[a-z0-9_]([a-z0-9_-]{0,61}[a-z0-9])?)*)$`)
	})
	dnsCAA = sync.OnceValue(func() *regexp.Regexp {
		return regexp.MustCompile(`^(\d|\d\d|1\d\d|2[0-4]\d|25[0-5]) [a-z0-9]+ ("[^"\\]*"|[^" \\]+)$`)
	})
)

// ParseDNSRecord reads a row of dns_records, with the values in the order of DNSRecordColumns. The
// error is a *FieldError or FieldErrors.
func ParseDNSRecord(row []any) (DNSRecord, error) {
	var r DNSRecord
	errs := readRow(dnsRecords, &r, row)
	kind, value := r.Type, r.Value
	r.Type, r.Value = strings.ToUpper(strings.TrimSpace(kind)), strings.TrimSpace(value)
	if len(row) != len(dnsRecords.Columns) || errs.has("value") {
		return r, errs.err()
	}
	addr, err := netip.ParseAddr(r.Value)
	switch r.Type {
	case "A", "AAAA":
		if err != nil || addr.Is4() != (r.Type == "A") || addr.Is4In6() || addr.Zone() != "" {
			errs.add("value", "%q is not an %s address", clip(value), map[string]string{"A": "IPv4", "AAAA": "IPv6"}[r.Type])
		}
		r.Value = addr.String()
	case "NS":
		if r.Value = strings.ToLower(r.Value); !dnsName().MatchString(r.Value) || r.Value == "@" {
			errs.add("value", "%q is not a name without its zone, such as ns1", clip(value))
		}
		if r.Name != "@" {
			errs.add("name", "%q cannot have name servers of its own; use @", clip(r.Name))
		}
	case "TXT":
		if r.Value == "" || len(r.Value) > maxDNSText {
			errs.add("value", "has %d bytes, want 1 to %d", len(r.Value), maxDNSText)
		}
	case "CAA":
		if !dnsCAA().MatchString(r.Value) {
			errs.add("value", `%q is not like 0 issue "letsencrypt.org"`, clip(value))
		}
	case "ALIAS":
		if r.Value == "" {
			errs.add("value", "is empty, want the name of an app")
		}
	default:
		errs.add("type", "%q is none of NS, A, AAAA, TXT, CAA and ALIAS", clip(kind))
	}
	return r, errs.err()
}

func parseRecordName(s string) (string, error) {
	name := cmp.Or(strings.ToLower(strings.TrimSpace(s)), "@")
	if !dnsName().MatchString(name) || len(name) > 100 {
		return "", fmt.Errorf("%q is not a name without its zone, such as ns1, or @ for the zone itself", clip(s))
	}
	return name, nil
}

// addDNSRecords adds the rows of dns_records, sorted by ID. Invalid rows are added to Problems.
func (s *Snapshot) addDNSRecords(rows [][]any) {
	s.DNSRecords = validRows(s, dnsRecords, rows, ParseDNSRecord)
	slices.SortFunc(s.DNSRecords, func(a, b DNSRecord) int { return cmp.Compare(a.ID, b.ID) })
}
