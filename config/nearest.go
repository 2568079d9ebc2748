package config

import (
	"strings"

	"github.com/edgeproxy/edgeproxy/internal/human"
	"github.com/hbollon/go-edlib"
)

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
	return "docs/reference/settings.md in /usr/share/doc/edgeproxy/ or the source lists all settings"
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
	limit := human.EditLimit(name)
	best, bestDistance := "", limit+1
	for _, c := range in {
		for _, n := range c.names {
			n = normalizeName(n)
			d := edlib.OSADamerauLevenshteinDistance(name, n)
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
