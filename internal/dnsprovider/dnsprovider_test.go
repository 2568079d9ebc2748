package dnsprovider

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"
)

var proof = strings.Repeat("A", 43)

// recorder is a Client that notes its calls.
type recorder []string

func (c *recorder) Add(_ context.Context, r Record) error {
	*c = append(*c, "add "+r.Name+" in "+r.Zone)
	return nil
}

func (c *recorder) Delete(_ context.Context, r Record) error {
	*c = append(*c, "delete "+r.Name+" in "+r.Zone)
	return nil
}

func withClient(c Client) *Provider { return &Provider{Client: c, Zones: []string{"example.com"}} }

func TestSettingsAreCheckedWithoutShowingTheToken(t *testing.T) {
	const secret, server = "c2VjcmV0", "rfc2136://ns1.example.com"
	const key, valid = "hmac-sha256:edge:" + secret, "<nil>"
	for _, test := range []struct{ provider, token, zones, want string }{
		{"", "", "", valid},
		{"Cloudflare", secret, "example.com lan.example.com", valid},
		{server, key, "example.com", valid},
		{"rfc2136://[2001:db8::1]:5353", "HMAC-SHA512:edge.:" + secret, "example.com", valid},
		{"", secret, "", "must be set together"},
		{"cloudflare", "", "example.com", "must be set together"},
		{"cloudflare", secret, "", "must be set together"},
		{"cloudflare", secret, "a.edge.example.com", "is in a public_zone"},
		{"route53", secret, "example.com", "a CNAME"},
		{"rfc2136://edge:" + secret + "@ns1.example.com", key, "example.com", "must be cloudflare or"},
		{server + ":65536", key, "example.com", "must be cloudflare or"},
		{"rfc2136://", key, "example.com", "must be cloudflare or"},
		{server, secret, "example.com", "ALGORITHM:NAME:SECRET"},
		{server, key + "!", "example.com", "base64"},
		{server, "hmac-md5:edge:" + secret, "example.com", "hmac-sha256"},
	} {
		_, err := New(Config{Provider: test.provider, Token: test.token, Zones: strings.Fields(test.zones), PublicZones: []string{"edge.example.com"}})
		if got := fmt.Sprint(err); !strings.Contains(got, test.want) || strings.Contains(got, secret) {
			t.Errorf("%+v: %s", test, got)
		}
	}
}

func TestProvesOnlyNamesOfItsDomains(t *testing.T) {
	p := withClient(&recorder{})
	p.Domains, p.PublicZones = []string{"preview.example.com", "example.org"}, []string{"edge.example.org"}
	for name, want := range map[string]bool{
		"preview.example.com": true, "*.preview.example.com": true, "a.b.example.org": true,
		"mypreview.example.com": false, "*.example.com": false, "web.edge.example.org": false,
	} {
		if p.Proves(name) != want {
			t.Errorf("%s: want %t", name, want)
		}
	}
}

func TestRecordIsInTheLongestZoneOrElseTheFirst(t *testing.T) {
	for name, want := range map[string]string{
		"example.com":       "_acme-challenge.example.com in example.com",
		"a.lan.example.com": "_acme-challenge.a.lan.example.com in lan.example.com",
		"example.org":       "_acme-challenge.example.org.example.com in example.com",
	} {
		var calls recorder
		p := Provider{Client: &calls, Zones: []string{"example.com", "lan.example.com"}}
		if err := p.Add(t.Context(), name, proof); err != nil || !slices.Equal(calls, recorder{"add " + want}) {
			t.Errorf("%s: %q, %v", name, calls, err)
		}
	}
}

func TestOnlyADigestIsDeleted(t *testing.T) {
	for _, text := range []string{"", "AAAA", "v=spf1 -all"} {
		var calls recorder
		if err := withClient(&calls).Delete(t.Context(), "example.com", text); err == nil || len(calls) > 0 {
			t.Errorf("%q: %q, %v", text, calls, err)
		}
	}
}

func TestRemedyFitsTheSettings(t *testing.T) {
	c, com, org := &recorder{}, []string{"example.com"}, []string{"example.org"}
	for want, p := range map[string]Provider{
		"set acme_dns_provider":                {},
		"name servers of the zone example.org": {Client: c, Zones: org},
		"delegate the zone example.org":        {PublicZones: org},

		"acme_dns_domains to [a.test, b.test, example.org], and add": {Client: c, Zones: []string{"a.test", "b.test"}},
		"acme_dns_domains to [example.com, example.org]":             {Client: c, Zones: org, Domains: com},

		"_acme-challenge.example.org. CNAME _acme-challenge.example.org.example.com.":      {Client: c, Zones: com, Domains: org},
		"_acme-challenge.example.org. CNAME _acme-challenge.example.org.edge.example.org.": {PublicZones: []string{"edge.example.org"}},
	} {
		if got := p.Remedy("*.example.org"); !strings.Contains(got, want) {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}
