package config

import "strings"

// candidate is a name that exists: how to show it, and the names that people may use for it.
type candidate struct {
	shown string
	names []string
}

// unknownHint returns what to write instead of a name that does not exist. shown returns how a setting is written in
// that place, or "" if it cannot be set there.
func unknownHint(name string, shown func(Setting) string) string {
	var in []candidate
	for _, s := range settings {
		names := []string{shown(s), s.Key, s.Flag}
		if shown(s) != "" {
			in = append(in, candidate{shown(s), names})
		} else if normalizeName(name) == s.Key {
			return otherPlaceHint(s)
		}
	}
	if best := nearest(name, in); best != "" {
		return "did you mean " + best + "?"
	}
	return "docs/reference/settings.md lists all settings"
}

func otherPlaceHint(s Setting) string {
	if s.shape == mapping {
		return s.Key + " can only be set in the YAML file"
	}
	return s.Key + " cannot be set in the YAML file, use --" + s.Flag + " or " + s.Env()
}

// nearest returns the candidate that name most likely means, "" if none is near: a wrong guess is worse than none.
func nearest(name string, in []candidate) string {
	name = normalizeName(name)
	if len(name) > 64 {
		return "" // too long for a typing error, and slow to compare
	}
	limit := min(3, (len(name)+2)/4)
	best, bestDistance := "", limit+1
	for _, c := range in {
		for _, n := range c.names {
			n = normalizeName(n)
			d := editDistance(name, n)
			if strings.HasPrefix(n, name+"_") {
				d = min(d, 1) // the rest was forgotten: db_reload for db_reload_secs
			}
			if n != "" && d < bestDistance {
				best, bestDistance = c.shown, d
			}
		}
	}
	return best
}

// normalizeName makes EDGEPROXY_DB_PATH, --db-path and db_path the same name.
func normalizeName(name string) string {
	name = strings.ReplaceAll(strings.TrimLeft(strings.ToLower(name), "-"), "-", "_")
	return strings.TrimPrefix(name, strings.ToLower(envPrefix))
}

// editDistance returns the number of edits that turn a into b. An edit inserts, deletes or replaces a byte, or swaps it
// with its neighbour (optimal string alignment; Boytsov 2011, "Indexing methods for approximate dictionary searching").
func editDistance(a, b string) int {
	d := make([][]int, len(a)+1)
	for i := range d {
		d[i] = make([]int, len(b)+1)
		d[i][0] = i
	}
	for j := range d[0] {
		d[0][j] = j
	}
	for i := 1; i <= len(a); i++ {
		for j := 1; j <= len(b); j++ {
			replace := d[i-1][j-1]
			if a[i-1] != b[j-1] {
				replace++
			}
			d[i][j] = min(d[i-1][j]+1, d[i][j-1]+1, replace)
			if i > 1 && j > 1 && a[i-1] == b[j-2] && a[i-2] == b[j-1] {
				d[i][j] = min(d[i][j], d[i-2][j-2]+1)
			}
		}
	}
	return d[len(a)][len(b)]
}
