package config

import (
	"path/filepath"
	"slices"
)

func parseRoots(r raw) ([]string, error) {
	if r.text == Off {
		return nil, nil
	}
	out := splitList(r.text)
	return out, checkRoots(out)
}

func checkRoots(all []string) error {
	for _, root := range all {
		if !filepath.IsAbs(root) || filepath.Clean(root) == "/" {
			return fault{what: "has " + quote(root) + ", which is not an absolute path below /", hint: "name the directories that hold your sites, e.g. /srv,/var/www"}
		}
	}
	return nil
}

// SecretFiles returns the files from which settings were read with @file.
func (c *Config) SecretFiles() []string { return slices.Clone(c.secretFiles) }
