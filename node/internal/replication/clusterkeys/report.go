package clusterkeys

import (
	"crypto/ed25519"
	"crypto/sha256"
	"encoding/base64"
	"fmt"
	"slices"
	"strings"

	"github.com/edgeproxy/edgeproxy/api"
)

// describe returns the expulsion in which the POPs with these keys stay.
func (e *expeller) describe(staying map[string]ed25519.PublicKey) api.Expulsion {
	plan := api.Expulsion{Nodes: e.names, Absent: []string{}}
	pinned, known := e.mesh.Identities.PublicKeys(), e.mesh.Roster.Names()
	for _, name := range e.names {
		if !slices.Contains(known, name) && !slices.Contains(e.local.record.Load().Names, name) {
			plan.Unknown = append(plan.Unknown, name)
		}
	}
	for _, name := range known {
		key := staying[name]
		if key == nil {
			if !slices.Contains(e.names, name) && !e.local.IsRemoved(name) {
				plan.Absent = append(plan.Absent, name)
			}
			continue
		}
		p := api.ProvedPOP{Node: name, PublicKey: base64.RawStdEncoding.EncodeToString(key), Fingerprint: Fingerprint(key)}
		if i := slices.IndexFunc(e.names, func(expelled string) bool { return key.Equal(pinned[expelled]) }); i >= 0 {
			p.Doubt = "has the key of " + e.names[i]
		} else if pinned[name] != nil && !key.Equal(pinned[name]) {
			p.Doubt = "has an identity key that differs from its row in pop_keys"
		}
		plan.Staying = append(plan.Staying, p)
	}
	return plan
}

// Fingerprint returns the first half of the SHA-256 hash of a key, in groups of four hex digits.
func Fingerprint(key ed25519.PublicKey) string {
	sum := sha256.Sum256(key)
	var groups []string
	for group := range slices.Chunk(sum[:sha256.Size/2], 2) {
		groups = append(groups, fmt.Sprintf("%x", group))
	}
	return strings.Join(groups, "-")
}

// checksAfterExpulsion are the things that the expelled POP knew or could change, and that only the operator
// can judge.
var checksAfterExpulsion = []api.Warning{
	{Text: "Settings: put the new cluster key into the settings of every POP.", Command: "edgeproxy keys show"},
	{Text: "Tokens: revoke unknown tokens and all used on the expelled POP, also api_token.", Command: "edgeproxy token list"},
	{Text: "Alerts: the expelled POP knows their URLs. Get new ones, and add each again.", Command: "edgeproxy alert list"},
	{Text: "WireGuard: remove unknown devices from the overlay.", Command: "edgeproxy wg peer list"},
	{Text: "History: undo recent changes that you did not make.", Command: "edgeproxy history"},
	{Text: "Backends and services: check them, because the history can be forged.", Command: "edgeproxy backend list; edgeproxy service list"},
	{Text: "Changes dated in the future: drop them on every POP.", Command: "edgeproxy records quarantine list"},
	{Text: "DNS delegation: remove the expelled POP at your registrar or DNS provider.", Command: "edgeproxy dns delegation"},
	{Text: "DNS provider: revoke the DNS token if the expelled POP had acme_dns_token."},
	{Text: "Old certificates: revoke each when \"edgeproxy cert list\" shows no order and no error.", Command: "edgeproxy cert revoke NAME --previous --compromised --yes"},
	{Text: "The expelled POP can still order certificates for some weeks: watch for them."},
	{Text: "Certificates from files: replace and revoke them yourself."},
}
