package meshfile

import "strings"

// The parser needs 200 bytes for each key and value, so a file is measured before it is parsed. A large file that is
// valid consists of entries and routes, each with a key of entryKeys.
const (
	freeNodes     = 400_000   // keys and values that every file may have
	nodesPerEntry = 30        // further ones for each of entryKeys
	maxNodes      = 2_500_000 // in all; 8 MiB of the shortest entries have fewer
	maxFromLists  = 10_000    // backends that lists of POPs make
	headSize      = 256 << 10 // bytes of a large file that are read first
	maxExpanded   = 64 << 20  // bytes with all aliases written out; each key and value counts 8 more
)

// entryKeys count only in a text that names their section: the data of other programs has such keys too.
var entryKeys = map[string][]string{
	"services": {"listen", "sni", "host", "to", "redirect"}, "backends": {"addr", "port", "files"},
	"client_rules": {"clients"}, "dns_records": {"value"},
}

// isPlausible reports whether a text has so few keys and values that it can be a mesh file.
func isPlausible(text string) bool {
	nodes, allowed := 0, freeNodes
	for section, keys := range entryKeys {
		if !strings.Contains(text, section) {
			continue
		}
		for _, key := range keys {
			allowed += nodesPerEntry * (strings.Count(text, key+":") + strings.Count(text, key+`"`) + strings.Count(text, key+"'"))
		}
	}
	for _, start := range []string{",", "[", "{", "#", "- ", "-\n", "-\r"} {
		nodes += strings.Count(text, start)
	}
	for _, start := range []string{": ", ":\t", ":\n", ":\r", `":`, "?"} { // a key and its value
		nodes += 2 * strings.Count(text, start)
	}
	nodes -= 2*strings.Count(text, `": `) + min(strings.Count(text, ","), strings.Count(text, ": ")+strings.Count(text, `":`)) // counted twice
	return nodes <= min(allowed, maxNodes)
}
