package mesh_test

import (
	"maps"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/mesh"
)

// TestCertRow checks that ParseCert returns the certificate from which Columns made the row.
func TestCertRow(t *testing.T) {
	names := []string{"*.example.com", "example.com"}
	for _, want := range []mesh.Cert{
		{ID: mesh.CertID(names), Names: names},
		{ID: mesh.CertID(names), Names: names, Chain: "chain", POP: "us-1", Started: time.UnixMilli(1), Ended: time.UnixMilli(2), Failures: 3, Problem: "no", Renew: time.UnixMilli(4),
			Challenges: []mesh.Challenge{{Type: "dns-01", Name: "example.com", Token: "a", Proof: "b"}}},
	} {
		columns := want.Columns()
		row := []any{want.ID}
		for _, name := range mesh.CertColumns[1:] {
			value, ok := columns[name]
			if !ok {
				t.Errorf("no column %s", name)
			}
			row = append(row, value)
		}
		if got, err := mesh.ParseCert(row); err != nil || !reflect.DeepEqual(got, want) {
			t.Errorf("%+v, %v; want %+v", got, err, want)
		}
	}
	if mesh.CertID(names) != mesh.CertID([]string{"example.com", "*.example.com"}) {
		t.Error("the order of the names counts")
	}
}

// TestBadCertRows checks that invalid rows are reported, and that partly invalid ones are used.
func TestBadCertRows(t *testing.T) {
	id := mesh.CertID([]string{"a"})
	row := func(column int, value any) []any {
		r := []any{id, "a", nil, nil, nil, nil, nil, nil, nil, nil}
		r[column] = value
		return r
	}
	s := mesh.NewSnapshot(mesh.POP{}, mesh.Rows{
		Services:     [][]any{append([]any{"web"}, make([]any, len(mesh.ServiceColumns)-1)...)},
		ServiceCerts: [][]any{{"web", " ACME "}, {"other", "acme"}, {"x", "nonsense"}, {nil, "acme"}},
		Certs:        [][]any{row(0, "a"), row(1, "b"), row(3, "{"), row(5, int64(-1)), row(5, "x"), row(2, nil), {}},
		CertKeys:     [][]any{{"key pop", "sealed"}, {"key", "sealed"}, {nil, nil}, {}},
	}, nil)
	if s.Services[0].Cert != mesh.SourceACME {
		t.Errorf("cert %q", s.Services[0].Cert)
	}
	if keys := slices.Collect(s.Certs.AllCopies()); s.Certs.Len() != 1 || len(keys) != 1 {
		t.Errorf("%d certificates and the keys %v, want one of each", s.Certs.Len(), keys)
	}
	for _, partlyInvalid := range [][]any{row(3, "{"), row(5, int64(-1)), row(5, "x")} {
		if mesh.NewSnapshot(mesh.POP{}, mesh.Rows{Certs: [][]any{partlyInvalid}}, nil).Certs.Get("a") == nil {
			t.Errorf("the row %v is left out", partlyInvalid)
		}
	}
	if len(s.Problems) != 2+6+3 {
		t.Errorf("%d problems: %v", len(s.Problems), s.Problems)
	}
}

func TestHoldersOfMissingKeys(t *testing.T) {
	var rows mesh.Rows
	for _, id := range []string{"k1 eu", "k1 us", "k10 eu", "k10 sa", "k2 eu", "k2 jp"} {
		rows.CertKeys = append(rows.CertKeys, []any{id, "sealed"})
	}
	certs := mesh.NewSnapshot(mesh.POP{}, rows, nil).Certs
	for pop, want := range map[string][]string{"eu": nil, "us": {"eu", "jp", "sa"}, "jp": {"eu", "sa", "us"}} {
		if got := slices.Sorted(maps.Keys(certs.HoldersOfMissingKeys(pop))); !slices.Equal(got, want) {
			t.Errorf("%s waits for %v, want %v", pop, got, want)
		}
	}
}

// TestChallengeRecords checks that there is a TXT record for a dns-01 challenge both at the target
// of a CNAME and in the zone of the name itself.
func TestChallengeRecords(t *testing.T) {
	c := mesh.Cert{ID: mesh.CertID([]string{"*.Shop.example.com"}), Names: []string{"*.Shop.example.com"}, Challenges: []mesh.Challenge{
		{Type: "dns-01", Name: "Shop.example.com", Token: "a", Proof: "text"}, {Type: "http-01", Name: "x", Token: "b", Proof: "other"}, {Type: "dns-01", Name: strings.Repeat("x", 300), Token: "c", Proof: "y"},
	}}
	columns := c.Columns()
	row := []any{c.ID}
	for _, name := range mesh.CertColumns[1:] {
		row = append(row, columns[name])
	}
	var names []string
	for _, r := range mesh.NewSnapshot(mesh.POP{}, mesh.Rows{Certs: [][]any{row}}, nil).DNSRecords {
		if r.Type == "TXT" && r.Value == "text" {
			names = append(names, r.Name)
		}
	}
	if want := []string{"_acme-challenge", "_acme-challenge.shop", "_acme-challenge.shop.example", "_acme-challenge.shop.example.com"}; !slices.Equal(names, want) {
		t.Errorf("%v, want %v", names, want)
	}
}
