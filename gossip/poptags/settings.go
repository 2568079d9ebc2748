package poptags

import (
	"crypto/sha256"
	"encoding/base64"
	"strings"
)

// Settings is the tag with a hash of each of the SharedSettings.
const Settings = "set"

// SharedSettings are the settings that must be the same on all POPs that use them. The position of a name is
// that of its hash in the tag, so new names are added at the end.
var SharedSettings = []string{"strict_limits", "fanout_limit", "dns_domain", "public_zone", "wg_topology", "wg_hubs", "wg_networks"}

// Clients is the tag with a hash of each of the ClientSettings.
const Clients = "c"

// ClientSettings identify or admit clients. They may differ on purpose. New names are added at the end.
var ClientSettings = []string{"trusted_forwarders", "proxy_protocol", "trusted_proxies", "allow_clients", "deny_clients",
	"client_max_connections", "client_max_rate", "client_prefix"}

// unused stands for the hash of a setting that has no effect on a POP. All hashes have its length.
const unused = ".."

// HashSettings returns the value of the tag Settings. values has the settings that a POP uses, by name.
func HashSettings(values map[string]string) string { return hashEach(SharedSettings, values) }

// AddClientSettings adds the tag Clients if it fits. Call it last, so that it displaces no other tag.
func AddClientSettings(tags, values map[string]string) {
	tags[Clients] = hashEach(ClientSettings, values)
	if Size(tags) > MaxSize {
		delete(tags, Clients)
	}
}

func hashEach(settings []string, values map[string]string) string {
	var tag strings.Builder
	for _, name := range settings {
		hash := unused
		if value, used := values[name]; used {
			sum := sha256.Sum256([]byte(value))
			hash = base64.RawURLEncoding.EncodeToString(sum[:])[:len(unused)]
		}
		tag.WriteString(hash)
	}
	return tag.String()
}

// DifferentSettings returns the names of the settings that two POPs use with different values.
func DifferentSettings(a, b map[string]string) []string {
	return differentHashes(SharedSettings, a[Settings], b[Settings])
}

// DifferentClientSettings is like DifferentSettings, for the ClientSettings.
func DifferentClientSettings(a, b map[string]string) []string {
	return differentHashes(ClientSettings, a[Clients], b[Clients])
}

func differentHashes(settings []string, x, y string) (names []string) {
	n := len(unused)
	for i, name := range settings[:min(len(settings), len(x)/n, len(y)/n)] {
		if x, y := x[i*n:][:n], y[i*n:][:n]; x != y && x != unused && y != unused {
			names = append(names, name)
		}
	}
	return names
}
