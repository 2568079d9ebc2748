package config

import (
	"cmp"
	"maps"
	"net"
	"net/netip"
	"slices"
	"strconv"
	"strings"
)

func parsePrefixes(r raw) ([]netip.Prefix, error) {
	var out []netip.Prefix
	for _, item := range splitList(r.text) {
		p, err := parsePrefix(item)
		if err != nil {
			return nil, err
		}
		out = append(out, p)
	}
	return out, nil
}

// parsePrefix parses "10.0.0.0/8" or "10.0.0.1". IPv4-mapped IPv6 becomes IPv4, because that is how peers' addresses are compared.
func parsePrefix(item string) (netip.Prefix, error) {
	addr, err := netip.ParseAddr(item)
	p := netip.Prefix{}
	switch {
	case err == nil && addr.Zone() != "":
		return p, fault{what: "has an IPv6 zone (interface name) in " + quote(item), hint: "write it without %" + addr.Zone()}
	case err == nil:
		return netip.PrefixFrom(addr.Unmap(), addr.Unmap().BitLen()), nil
	}
	if p, err = netip.ParsePrefix(item); err != nil {
		return p, fault{what: "has " + quote(item) + ", which is neither a prefix nor an IP address", hint: "e.g. 10.0.0.0/8"}
	}
	if p != p.Masked() {
		// Whom the POP trusts must not depend on a guess whether the host or the whole net is meant.
		return p, fault{what: "has " + quote(item) + ", which has host bits set",
			hint: "write " + p.Masked().String() + " for the network or " + p.Addr().String() + " for the host"}
	}
	if p.Addr().Is4In6() && p.Bits() >= 96 {
		p = netip.PrefixFrom(p.Addr().Unmap(), p.Bits()-96)
	}
	return p, nil
}

const clientPrefixRule = "a whole number from 1 to 32 for IPv4, a comma, and one from 1 to 128 for IPv6"

func parseClientPrefix(r raw) (out [2]int, err error) {
	v4, v6, ok := strings.Cut(r.text, ",")
	if !ok {
		return out, fault{what: "is not two numbers (the prefix lengths for IPv4 and IPv6)", hint: "e.g. 32,64"}
	}
	for i, text := range [...]string{v4, v6} {
		if out[i], err = parseInt(raw{text: strings.TrimSpace(text)}); err != nil {
			return out, err
		}
	}
	return out, nil
}

func checkClientPrefix(bits [2]int) error {
	if bits[0] < 1 || bits[0] > 32 || bits[1] < 1 || bits[1] > 128 {
		return fault{what: "is out of range"}
	}
	return nil
}

func checkPrefixes(ps []netip.Prefix) error {
	for _, p := range ps {
		if !p.IsValid() || p != p.Masked() || p.Addr().Is4In6() && p.Bits() >= 96 {
			return fault{what: "has " + quote(p.String()) + ", which is not a valid network prefix"}
		}
	}
	return nil
}

// parseOptionalAddr parses an IP address, or nothing.
func parseOptionalAddr(r raw) (netip.Addr, error) {
	if r.text == "" {
		return netip.Addr{}, nil
	}
	addr, err := netip.ParseAddr(r.text)
	if err != nil {
		return addr, fault{what: "is not an IP address", hint: "e.g. 192.0.2.1; the ports are those of gossip_addr and sync_addr"}
	}
	return addr.Unmap(), nil
}

func checkDialable(addr netip.Addr) error {
	if addr.IsUnspecified() || addr.IsMulticast() || addr.Zone() != "" {
		return fault{what: "is not an address that other POPs can connect to", hint: "write the address at which they reach this machine"}
	}
	return nil
}

// joinTokenSeed replaces a join token in the setting join. The token has the cluster key, and seeds appear in
// logs and warnings. Like a token, this name does not resolve.
const joinTokenSeed = "a-join-token-is-not-an-address.invalid."

// parseSeeds parses a list of hosts, with or without a port. Their names are looked up when they are dialed, not here.
func parseSeeds(r raw) ([]string, error) {
	out := splitList(joinTokenPattern.ReplaceAllString(r.text, joinTokenSeed))
	return out, checkSeeds(out)
}

// splitList returns the items of a list. It skips empty ones, which come from a comma at the end or an empty variable.
func splitList(text string) (out []string) {
	for item := range strings.SplitSeq(text, ",") {
		if item = strings.TrimSpace(item); item != "" {
			out = append(out, item)
		}
	}
	return out
}

func isHost(s string) bool { return isDottedName(s, 253) }

// isDottedName reports whether s has at most that many bytes, all of them letters, digits, '.', '_' or '-', and does not
// begin with '.' or '-'.
func isDottedName(s string, most int) bool {
	return consistsOf(s, alphanumeric+"._-", most) && s[0] != '.' && s[0] != '-'
}

func checkSeeds(all []string) error {
	for _, item := range all {
		host, port, err := net.SplitHostPort(item)
		if err != nil {
			host, port = strings.Trim(item, "[]"), "0"
		}
		if _, err := netip.ParseAddr(host); !isPort(port) || err != nil && !isHost(host) {
			return fault{what: "has " + quote(item) + ", which is neither a host nor host:port", hint: "e.g. sa.example.net:7946 or [2001:db8::1]:7946"}
		}
	}
	return nil
}

func parsePosition(r raw) (*[2]float64, error) {
	if r.text == "" {
		return nil, nil
	}
	at, err := parseLatLon(r.text)
	return &at, err
}

func parseLatLon(s string) ([2]float64, error) {
	lat, lon, _ := strings.Cut(s, ",")
	var at [2]float64
	for i, degrees := range []string{lat, lon} {
		var err error
		if at[i], err = strconv.ParseFloat(strings.TrimSpace(degrees), 64); err != nil {
			return at, fault{what: "is not a position (latitude,longitude)", hint: "e.g. -23.55,-46.63 (latitude first)"}
		}
	}
	return at, checkLatLon(at)
}

func checkPosition(at *[2]float64) error {
	if at == nil {
		return nil
	}
	return checkLatLon(*at)
}

// checkLatLon is written so that NaN, which compares false with everything, is refused.
func checkLatLon(at [2]float64) error {
	if at[0] >= -90 && at[0] <= 90 && at[1] >= -180 && at[1] <= 180 {
		return nil
	}
	return fault{what: "has a latitude or longitude out of range", hint: "latitude comes first, e.g. -23.55,-46.63"}
}

// table parses and checks a mapping, entry by entry.
type table[V any] struct {
	foldKey    func(string) string // how keys are compared
	parseValue func(string) (V, error)
	checkEntry func(string, V) error
}

var countryTable = table[string]{
	foldKey:    asciiUpper,
	parseValue: func(s string) (string, error) { return asciiLower(s), nil },
	checkEntry: func(country, region string) error {
		if len(country) != 2 || strings.Trim(country, upperLetters) != "" {
			return fault{what: "has a YAML key that is not a two-letter country code", hint: "e.g. BR: sa (ISO 3166-1 alpha-2)"}
		}
		return checkRegion(region)
	},
}

var regionTable = table[[2]float64]{
	foldKey:    asciiLower,
	parseValue: parseLatLon,
	checkEntry: func(region string, at [2]float64) error {
		if err := checkRegion(region); err != nil {
			return fault{what: "has a YAML key that is not a region code", hint: "e.g. eu: \"50.11,8.68\""}
		}
		return checkLatLon(at)
	},
}

var networkTable = table[string]{
	foldKey: func(network string) string {
		if p, err := parsePrefix(network); err == nil {
			return p.String()
		}
		return network
	},
	parseValue: countryTable.parseValue,
	checkEntry: func(network, region string) error {
		_, err := parsePrefix(network)
		return cmp.Or(err, checkRegion(region))
	},
}

// maxNetworks is small because each client's address is compared with all networks.
const maxNetworks = 1000

func checkNetworks(networks map[string]string) error {
	if len(networks) > maxNetworks {
		return fault{what: "has too many networks", hint: "merge them, or put them into the file that geoip_path names"}
	}
	return networkTable.checkAll(networks)
}

func (t table[V]) parse(r raw) (map[string]V, error) {
	if r.pairs == nil {
		return nil, nil
	}
	out := map[string]V{}
	var wrong faults
	for _, p := range r.pairs {
		if len(wrong) == maxProblems {
			break
		}
		if err := t.add(out, p); err != nil {
			f := asFault(err)
			f.entry = &p
			wrong = append(wrong, f)
		}
	}
	if wrong != nil {
		return nil, wrong
	}
	return out, nil
}

func (t table[V]) add(out map[string]V, p pair) error {
	key, err := clean(p.key)
	if err != nil {
		return err
	}
	text, err := clean(p.text)
	if err != nil {
		return err
	}
	key = t.foldKey(key)
	if _, twice := out[key]; twice {
		return fault{what: "appears twice", hint: "remove one of the two"}
	}
	v, err := t.parseValue(text)
	if err != nil {
		return err
	}
	out[key] = v
	return t.checkEntry(key, v)
}

// checkAll checks a map that may not come from parse.
func (t table[V]) checkAll(m map[string]V) error {
	for _, key := range slices.Sorted(maps.Keys(m)) {
		if err := t.checkEntry(key, m[key]); err != nil {
			return err
		}
		if t.foldKey(key) != key {
			return fault{what: "has the YAML key " + quote(key) + ", which should be " + quote(t.foldKey(key))}
		}
	}
	return nil
}
