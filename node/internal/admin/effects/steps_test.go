package effects_test

import (
	"strings"
	"testing"

	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/node/internal/admin/effects"
)

func TestACommandWarnsOfAMissingBackendOnlyIfClientsLoseOrANameIsMisspelt(t *testing.T) {
	const file = `
services:
  shop: {http: true, mode: tcp, listen: ":8000"}
  empty: {http: true, mode: tcp, listen: ":8001"}
backends: {shop-1: {app: shop, region: eu, addr: 192.0.2.1:80}}`
	before := snapshotOf(t, file)
	for name, c := range map[string]struct {
		old, new string
		warns    bool
	}{
		"a new service":                 {"  shop:", "  forum: {listen: ':9000'}\n  shop:", false},
		"a new service with a split":    {"  shop:", "  forum: {listen: ':9000', to: 'blue=50,green=50'}\n  shop:", false},
		"a new service with a fallback": {"  shop:", "  forum: {listen: ':9000', fallback: shop}\n  shop:", false},
		"a canary at 0 %":               {"shop: {", "shop: {to: 'shop=100,next=0', match: next if cookie beta, ", false},
		"a canary with a number":        {"shop: {", "shop: {to: 'shop=100,shop2=0', match: shop2 if cookie beta, ", false},
		"a fallback":                    {"shop: {", "shop: {fallback: sorry, ", false},
		"a route of an empty site":      {"empty: {", "empty: {routes: {/api: {to: api}}, ", false},
		"a misspelt service":            {"  shop:", "  shpo: {listen: ':9000'}\n  shop:", true},
		"a misspelt target":             {"  shop:", "  forum: {listen: ':9000', to: shpo}\n  shop:", true},
		"a misspelt fallback":           {"shop: {", "shop: {fallback: shpo, ", true},
		"a canary with a share":         {"shop: {", "shop: {to: 'shop=95,next=5', ", true},
		"a switch":                      {"shop: {", "shop: {to: next, ", true},
		"a route of a site that runs":   {"shop: {", "shop: {routes: {/api: {to: api}}, ", true},
	} {
		change := effects.Change{Before: before, After: snapshotOf(t, strings.Replace(file, c.old, c.new, 1))}
		if r := effects.Compare(change, pop); len(r.Warnings) == 0 {
			t.Errorf("%s: a file gets no warning: %q", name, r)
		}
		change.IsStep = true
		r := effects.Compare(change, pop)
		if warns := len(r.Warnings) > 0; warns != c.warns || !warns && !matches(`(?s).*(has no backend|only by the fallback).*`, r.Notes) {
			t.Errorf("%s: a command gets %q", name, r)
		}
	}
}

func TestAFaultOfTheListenerReplacesServedNow(t *testing.T) {
	const file = "services: {docs: {http: true, host: docs.example}}\n"
	const backend = "backends: {docs-1: {app: docs, region: eu, addr: 192.0.2.1:80}}"
	change := effects.Change{Before: snapshotOf(t, file), After: snapshotOf(t, file+backend)}
	const served = `clients of docs.example:443 are served now`
	for name, c := range map[string]struct {
		fault mesh.Fault
		notes string
	}{
		"no certificate":     {mesh.Fault{App: "docs", Kind: mesh.FaultNoCertificate}, "clients of docs.example:443 still fail at POP eu: eu cannot serve docs .*: why"},
		"a failed order":     {mesh.Fault{App: "docs", Kind: mesh.FaultOrderFailed}, ".* still fail at POP eu: .*"},
		"a running order":    {mesh.Fault{App: "docs", Kind: mesh.FaultOrderPending}, served},
		"only some names":    {mesh.Fault{App: "docs", Kind: mesh.FaultNoCertificate, Partial: true}, served},
		"another site's own": {mesh.Fault{App: "shop", Kind: mesh.FaultNoCertificate}, served},
	} {
		pop := pop
		c.fault.POP, c.fault.Listen, c.fault.Error = "eu", ":443", "why"
		pop.Faults = func() []mesh.Fault { return []mesh.Fault{c.fault} }
		if r := effects.Compare(change, pop); r.Warnings != nil || !matches(c.notes, r.Notes) {
			t.Errorf("%s: got %q, want the notes %q", name, r, c.notes)
		}
	}
}
