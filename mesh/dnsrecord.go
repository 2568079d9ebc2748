package mesh

import (
	"cmp"
	"fmt"
	"net/netip"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"

	"github.com/edgeproxy/edgeproxy/mesh/schema"
)

var dnsRecords = &schema.Table{Name: "dns_records", Help: "Records of the public zones, beside those of the apps. A row with an invalid value is ignored.", Columns: []schema.Column{
	keyColumn("id", "any name for the row", func(r *DNSRecord) *string { return &r.ID }),
	{Name: "name", Help: "the name without its zone, such as www or *.shop", Default: "@, the zone itself",
		Field: field(convert(anyText, "up to 100 bytes", parseRecordName), func(r *DNSRecord) *string { return &r.Name })},
	{Name: "type", Help: "A, AAAA, ALIAS, CAA, CNAME, MX, NS, SRV or TXT",
		Field: field(anyText, func(r *DNSRecord) *string { return &r.Type })},
	{Name: "value", Help: "as in a zone file, but a host name with a dot is complete; for TXT up to 4000 bytes without quotes, for NS a name without its zone, for ALIAS the name of an app",
		Field: field(anyText, func(r *DNSRecord) *string { return &r.Value })},
}}

// DNSRecord is a record that an operator has added to the public DNS zones.
type DNSRecord struct {
	ID    string
	Name  string // lower case, relative to the zone; "@" is the zone itself
	Type  string // A, AAAA, ALIAS, CAA, CNAME, MX, NS, SRV or TXT
	Value string // as in a zone file; for NS a name relative to the zone, for ALIAS the name of an app
}

// maxDNSText is the maximum length of a TXT record in bytes.
const maxDNSText = 4000

// dnsName and dnsCAA are compiled when a row needs them, because few meshes have such rows.
var (
	dnsName = sync.OnceValue(func() *regexp.Regexp {
		return regexp.MustCompile(`^(@|[a-z0-9_]([a-z0-9_-]{0,61}[a-z0-9])?(\.[a-z0-9_]([a-z0-9_-]{0,61}[a-z0-9])?)*)$`)
	})
	dnsCAA = sync.OnceValue(func() *regexp.Regexp {
		return regexp.MustCompile(`^(\d|\d\d|1\d\d|2[0-4]\d|25[0-5]) [a-z0-9]+ ("[^"\\]*"|[^" \\]+)$`)
	})
)

// ParseDNSRecord reads a row of dns_records, with the values in the order of its columns. The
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
			errs.add("value", "%q is not a name without its zone, such as ns1 for ns1.example.com", clip(value))
		}
		if r.Name != "@" {
			errs.add("name", "%q cannot have name servers of its own; use @ (the zone itself) as the name of an NS record", clip(r.Name))
		}
	case "TXT":
		if r.Value == "" || len(r.Value) > maxDNSText {
			errs.add("value", "the TXT record's text has %d bytes, but must have 1 to %d", len(r.Value), maxDNSText)
		}
	case "CAA":
		if !dnsCAA().MatchString(r.Value) {
			errs.add("value", `%q is not a CAA value such as 0 issue "letsencrypt.org"`, clip(value))
		}
	case "CNAME", "MX", "SRV":
		example := map[string]string{"CNAME": "host.example.net", "MX": "10 mail.example.net", "SRV": "0 5 5060 sip.example.net"}[r.Type]
		if r.Value = parseTarget(r.Value, strings.Count(example, " ")); r.Value == "" {
			errs.add("value", "%q is invalid: use the form %q", clip(value), example)
		}
		if r.Type == "CNAME" && r.Name == "@" {
			errs.add("name", "the zone itself cannot have a CNAME; use ALIAS and the name of an app")
		}
	case "ALIAS":
		if r.Value == "" {
			errs.add("value", "the value is empty: an ALIAS record needs the name of an app")
		}
	default:
		errs.add("type", "%q is not one of A, AAAA, ALIAS, CAA, CNAME, MX, NS, SRV or TXT", clip(kind))
	}
	return r, errs.err()
}

// parseTarget returns so many numbers and a host name as a zone file has them, or "" if the value is something
// else. A name of several labels gets a final dot. One label is in the zone, and "." means that there is no such service.
func parseTarget(value string, numbers int) string {
	fields := strings.Fields(strings.ToLower(value))
	if len(fields) != numbers+1 {
		return ""
	}
	for i, f := range fields[:numbers] {
		n, err := strconv.ParseUint(f, 10, 16)
		if fields[i] = strconv.FormatUint(n, 10); err != nil {
			return ""
		}
	}
	host := strings.TrimSuffix(fields[numbers], ".")
	if _, err := netip.ParseAddr(host); err == nil || len(host) > maxDNSName || fields[numbers] == "@." || !dnsName().MatchString(host) && (host != "" || numbers == 0) {
		return ""
	}
	if strings.Contains(host, ".") {
		fields[numbers] = host + "."
	}
	return strings.Join(fields, " ")
}

func parseRecordName(s string) (string, error) {
	name := cmp.Or(strings.ToLower(strings.TrimSpace(s)), "@")
	if name != "*" && !dnsName().MatchString(strings.TrimPrefix(name, "*.")) || name == "*.@" || len(name) > 100 {
		return "", fmt.Errorf("%q is not a valid DNS record name: use a name without its zone, such as www or *.shop, or @ for the zone itself", clip(s))
	}
	return name, nil
}

// addDNSRecords adds the rows of dns_records, sorted by ID. Invalid rows are added to Problems.
func (s *Snapshot) addDNSRecords(rows [][]any) {
	s.DNSRecords = validRows(s, dnsRecords, rows, ParseDNSRecord)
	slices.SortFunc(s.DNSRecords, func(a, b DNSRecord) int { return cmp.Compare(a.ID, b.ID) })
}
