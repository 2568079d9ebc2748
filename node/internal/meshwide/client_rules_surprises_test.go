package meshwide

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/mesh"
)

// parseRules reads rules such as "deny all db, allow DE".
func parseRules(t *testing.T, text string) (all []mesh.ClientRule) {
	for rule := range strings.SplitSeq(text, ", ") {
		words := append(strings.Fields(rule), "")
		clients, err := mesh.ParseClients(words[1])
		if err != nil {
			t.Fatal(err)
		}
		all = append(all, mesh.ClientRule{ID: rule, Allow: words[0] == "allow", Clients: clients, App: words[2]})
	}
	return all
}

func TestOpenings(t *testing.T) {
	for rules, want := range map[string]string{
		"deny all db, allow DE":                                    "[{db [DE]}]",
		"deny 0.0.0.0/0 db, allow 192.0.2.7, allow 2001:db8::/32":  "[{db [192.0.2.7/32]}]",
		"deny all db, allow 192.0.2.0/28 db, allow 192.0.2.0/24":   "[{db [192.0.2.0/24]}]",
		"deny all db, allow 192.0.2.0/24 db, allow 192.0.2.7":      "[]",
		"deny all db, allow DE, deny DE db":                        "[]",
		"deny all db, allow DE, allow DE db":                       "[]",
		"deny all db, allow DE shop, allow all, allow 127.0.0.0/8": "[]",
		"deny all, allow DE, deny BR db":                           "[]",
	} {
		if got := fmt.Sprint(Openings(parseRules(t, rules), time.Now())); got != want {
			t.Errorf("%s: %s, want %s", rules, got, want)
		}
	}
}

func TestLockouts(t *testing.T) {
	services := []mesh.Service{{App: "db", Listen: []string{"127.0.0.1:5000", "[::1]:5000", ":5400"}}, {App: "web", Listen: []string{":443"}}}
	for rules, want := range map[string]int{
		"deny all, allow DE": 2, "deny all db, allow 127.0.0.1 db": 1, "deny ::/0": 1, "deny 127.0.0.0/8": 1, "deny all web": 0, "deny DE, deny 192.0.2.0/24": 0,
	} {
		if got := Lockouts(&mesh.Snapshot{Services: services, ClientRules: parseRules(t, rules)}, time.Now()); len(got) != want {
			t.Errorf("%s: %v, want %d", rules, got, want)
		}
	}
}
