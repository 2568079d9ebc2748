package mesh

import "testing"

func TestParseDNSRecord(t *testing.T) {
	for _, test := range []struct {
		name, kind, value any
		want              DNSRecord // without ID; without Type an error is expected
	}{
		{"ns1", "A", "203.0.113.10", DNSRecord{Name: "ns1", Type: "A", Value: "203.0.113.10"}},
		{" NS1 ", "a", " 203.0.113.10\n", DNSRecord{Name: "ns1", Type: "A", Value: "203.0.113.10"}},
		{nil, "ns", "ns1", DNSRecord{Name: "@", Type: "NS", Value: "ns1"}},
		{"ns1", "AAAA", "2001:DB8::1", DNSRecord{Name: "ns1", Type: "AAAA", Value: "2001:db8::1"}},
		{"@", "CAA", `0 issue "letsencrypt.org"`, DNSRecord{Name: "@", Type: "CAA", Value: `0 issue "letsencrypt.org"`}},
		{"_acme-challenge.web", "TXT", "abc", DNSRecord{Name: "_acme-challenge.web", Type: "TXT", Value: "abc"}},
		{nil, "alias", "Web", DNSRecord{Name: "@", Type: "ALIAS", Value: "Web"}},
		{"*.Shop", "cname", "Host.Example.net", DNSRecord{Name: "*.shop", Type: "CNAME", Value: "host.example.net."}},
		{"@", "MX", "010  mail", DNSRecord{Name: "@", Type: "MX", Value: "10 mail"}},
		{"_a._tcp", "SRV", "0 0 0 .", DNSRecord{Name: "_a._tcp", Type: "SRV", Value: "0 0 0 ."}},
		{"_a._tcp", "SRV", "0 0 65536 host", DNSRecord{}},
		{"@", "MX", "10 192.0.2.1", DNSRecord{}},
		{"@", "MX", "10 a;b", DNSRecord{}},
		{"www", "CNAME", ".", DNSRecord{}},
		{"a*", "TXT", "x", DNSRecord{}},
		{"@", "ALIAS", " ", DNSRecord{}},
		{"ns1", "A", "2001:db8::1", DNSRecord{}},
		{"ns1", "AAAA", "203.0.113.10", DNSRecord{}},
		{"ns1", "A", "example.com", DNSRecord{}},
		{"sub", "NS", "ns1", DNSRecord{}},
		{"@", "NS", "ns1.example.com.", DNSRecord{}},
		{"@", "CAA", "letsencrypt.org", DNSRecord{}},
		{"@", "CNAME", "example.com", DNSRecord{}},
		{"two words", "TXT", "x", DNSRecord{}},
		{"@", "TXT", nil, DNSRecord{}},
	} {
		r, err := ParseDNSRecord([]any{"id", test.name, test.kind, test.value})
		if test.want.ID = "id"; test.want.Type != "" && (err != nil || r != test.want) || test.want.Type == "" && err == nil {
			t.Errorf("%v %v %v: %+v, %v; want %+v", test.name, test.kind, test.value, r, err, test.want)
		}
	}
}
