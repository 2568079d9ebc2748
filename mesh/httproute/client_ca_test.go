package httproute_test

import (
	"crypto/sha256"
	"crypto/x509"
	"encoding/base64"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/internal/testkit"
	"github.com/edgeproxy/edgeproxy/mesh/httproute"
)

func withAuthorities(value any) (httproute.List, error) {
	return httproute.List{}.Change(httproute.Map{"/": {"client_ca": value}})
}

// TestStoredFormOfAnAuthorityNeverChanges: it is part of the text that all versions merge. An expired one stays valid.
func TestStoredFormOfAnAuthorityNeverChanges(t *testing.T) {
	for name, want := range map[string]string{"Zoë's CA: 2, b": "Zo-s-CA-2-b", "": "", strings.Repeat("a", 40): strings.Repeat("a", 32)} {
		ca := testkit.NewCert(t, name, nil, x509.Certificate{NotAfter: time.Unix(1e9, 0)})
		text, _ := testkit.CertPEM(ca)
		shown := fmt.Sprintf("/ client_ca=%s@%.4x", want, sha256.Sum256(ca.Leaf.Raw))
		stored := shown + ":" + base64.StdEncoding.EncodeToString(ca.Leaf.Raw)
		if list, err := withAuthorities(text); list.String() != stored {
			t.Fatalf("got %s, %v; want %s", list, err, stored)
		}
		list, err := httproute.Parse(stored)
		forPeople := httproute.ForPeople(list.Map())
		if list.String() != stored || forPeople.String() != shown {
			t.Errorf("%s is read as %s, %v, and shown as %s", stored, list, err, forPeople)
		}
		if forPeople.Authorities().Pool == nil {
			t.Error("a list without certificates trusts the public authorities")
		}
	}
}

func TestFormsOfAuthoritiesMeanTheSame(t *testing.T) {
	a, key := testkit.CertPEM(testkit.NewAuthority(t, "A", nil))
	b, _ := testkit.CertPEM(testkit.NewAuthority(t, "B", nil))
	want, err := withAuthorities(a + b)
	if len(want.Authorities().Names) != 2 {
		t.Fatal(want, err)
	}
	storedA := want[0].Value("client_ca")
	for name, value := range map[string]any{
		"other order, repeated": b + a + b,
		"with a key":            key + a + key + b + key,
		"with comments":         "subject=CN = A\n" + a + "# the next one\n" + b,
		"indented":              strings.ReplaceAll(a+b, "\n", " \r\n\t"),
		"folded by YAML":        strings.ReplaceAll(a+b, "\n", " "),
		"no last line break":    strings.TrimSpace(a) + b,
		"mixed list":            []string{storedA, b},
		"mixed list of JSON":    []any{b, storedA},
	} {
		if got, err := withAuthorities(value); got.String() != want.String() {
			t.Errorf("%s: got %s, %v", name, got, err)
		}
	}
}

func TestInvalidAuthoritiesAreRejectedWithoutTheirText(t *testing.T) {
	a, key := testkit.CertPEM(testkit.NewAuthority(t, "A", nil))
	secret := strings.Split(key, "\n")[1]
	var nine []string
	for range 9 {
		text, _ := testkit.CertPEM(testkit.NewAuthority(t, "A", nil))
		nine = append(nine, text)
	}
	if _, err := withAuthorities(nine[:8]); err != nil {
		t.Error(err)
	}
	for want, values := range map[string][]any{
		"found no certificate":     {key, secret, "ca.pem", "A@01020304", true, []string{a, key}, []string{a, "off"}},
		"certificate 2 is invalid": {a + a[:200], a + a[:200] + key, a + strings.ReplaceAll(key, "PRIVATE KEY", "CERTIFICATE")},
		"at most 8":                {nine},
	} {
		for _, value := range values {
			_, err := withAuthorities(value)
			if got := fmt.Sprint(err); !strings.Contains(got, want) || strings.Contains(got, secret[:16]) {
				t.Errorf("%v: got %s, want %q", value, got, want)
			}
		}
	}
}
