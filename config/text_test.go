package config

import (
	"slices"
	"strings"
	"testing"
)

// public are the settings with free text that cannot hold a secret.
var public = strings.Fields(`config listen_addr db_path region node_id app geoip_path cert_dir file_roots socket_roots
	php_link_roots php_htaccess_accepted acme_email acme_ca acme_dns_zones acme_dns_domains http_addr api_addr gossip_addr
	sync_addr wg wg_interface wg_endpoint wg_topology wg_hubs sync_over dns_addr dns_domain public_zone relay
	pin_workers log_level log_format countries networks region_order client_region`)

func TestEveryTextIsPublicOrHidden(t *testing.T) {
	for _, s := range settings {
		switch s.field.value(&Config{}).(type) {
		case Secret:
			if !s.secret {
				t.Errorf("%s has a Secret: declare it as secret", s.Key)
			}
		case string, []string, map[string]string, []byte, []Secret:
			if isHidden := s.secret || hiders[s.Key] != nil; isHidden == slices.Contains(public, s.Key) {
				t.Errorf(`"edgeproxy settings" shows %s: declare it as secret, add it to hiders, or list it as public here`, s.Key)
			}
		}
	}
}

func TestTextHasNoSecrets(t *testing.T) {
	for _, c := range []struct{ key, value, want string }{
		{"drain_secs", "", "30"},
		{"drain_secs", "1d", "1d"},
		{"join", "[a.example, b.example]", "a.example,b.example"},
		{"join", "epx1-eu,EPX2-" + strings.Repeat("s3cret", 10), "epx1-eu,(hidden)"},
		{"countries", "{KE: eu, MX: us}", "KE=eu MX=us"},
		{"api_token", "", ""},
		{"acme_dns_token", "s3cret", "(hidden)"},
		{"acme_directory", "https://ca.example/directory", "https://ca.example/directory"},
		{"acme_directory", "https://s3cret@ca.example/directory", "https://(hidden)@ca.example/directory"},
		{"acme_directory", "https://ca.example/directory?key=s3cret", "https://ca.example/(hidden)"},
		{"acme_directory", "https://ca.example/s3cret/directory", "https://ca.example/(hidden)"},
		{"acme_dns_provider", "cloudflare", "cloudflare"},
		{"acme_dns_provider", "cloudflare:s3cret", "(hidden)"},
		{"acme_dns_provider", "rfc2136://key:s3cret@ns.example:53", "rfc2136://(hidden)@ns.example:53"},
		{"health_check", "http path=/up?key=s3cret fall=2", "http path=/up?(hidden) fall=2"},
	} {
		cfg, _, err := load(t, c.key+": "+c.value, nil)
		if err != nil {
			t.Fatal(err)
		}
		if got := cfg.Text(c.key); got != c.want {
			t.Errorf("%s: %s is shown as %q, want %q", c.key, c.value, got, c.want)
		}
	}
}

func TestProblemsHaveNoSecrets(t *testing.T) {
	joinToken := "EPX2-" + strings.Repeat("s3cret", 10)
	invalid := map[string][]string{
		"acme_directory":    {"http://s3cret:s3cret@ca.example/s3cret?key=s3cret", "ca.example/s3cret", "https://ca.example/s3cret x"},
		"acme_eab_key_id":   {"s3cret"}, // without its key
		"acme_dns_provider": {`"rfc2136://key:s3cret@ns.example\e"`},
		"health_check":      {"http path=/up?key=s3cret fall=0", "http path=up?key=s3cret", "http /up?key=s3cret"},
		"join":              {joinToken + ":port", joinToken + ",a b"},
	}
	for _, s := range settings {
		if s.secret {
			invalid[s.Key] = []string{"s3cret s3cret", "*s3cret", "!s3cret"}
		} else if hiders[s.Key] != nil && invalid[s.Key] == nil {
			t.Errorf("add an invalid value of %s", s.Key)
		}
		for _, value := range invalid[s.Key] {
			if _, _, err := load(t, s.Key+": "+value, nil); err == nil || strings.Contains(err.Error(), "s3cret") {
				t.Errorf("%s: %s: want an error without the secret, got %v", s.Key, value, err)
			}
		}
	}
}

func TestJoinTokenIsNoSeed(t *testing.T) {
	cfg, _, err := load(t, "join: a.example,EPX2-"+strings.Repeat("s3cret", 10), nil)
	if err != nil {
		t.Fatal(err)
	}
	if want := []string{"a.example", joinTokenSeed}; !slices.Equal(cfg.Join, want) {
		t.Errorf("the seeds are %q, want %q", cfg.Join, want)
	}
}
