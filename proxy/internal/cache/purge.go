package cache

import (
	"net/url"
	"slices"
	"strings"
	"time"
)

// Purge drops the entries of an app that have one of the prefixes or tags, or all if it is given neither. It also drops
// the app's hints, and spoils its fills. Prefixes ignore case and escapes, because many apps do.
func (s *Store) Purge(app string, prefixes, tags []string) {
	prefixes = slices.Clone(prefixes)
	for i := range prefixes {
		prefixes[i] = plainURL(prefixes[i])
	}
	isTagged := func(e *Entry) bool {
		return slices.ContainsFunc(e.policy.tags, func(tag string) bool { return slices.Contains(tags, tag) })
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.spoilLocked(func(k *Key) bool { return k.belongsTo(app) })
	for _, res := range s.resources {
		if !res.key.belongsTo(app) {
			continue
		}
		s.setHintsLocked(res, nil, time.Time{})
		s.dropFormsLocked(res, isTagged)
		if len(res.forms) == 0 || len(prefixes)+len(tags) == 0 || hasAnyPrefix(res.key.URL, prefixes) {
			s.dropLocked(res)
		}
	}
}

func hasAnyPrefix(url string, prefixes []string) bool {
	if len(prefixes) == 0 {
		return false
	}
	text := plainURL(url)
	return slices.ContainsFunc(prefixes, func(p string) bool { return strings.HasPrefix(text, p) })
}

// plainURL returns a path and its query in lower case, and without escapes if they are valid.
func plainURL(text string) string {
	parts := strings.SplitN(text, "?", 2)
	for i, part := range parts {
		if plain, err := url.PathUnescape(part); err == nil {
			parts[i] = plain
		}
	}
	return strings.ToLower(strings.Join(parts, "?"))
}

// Drop drops all that is kept for these keys, and spoils their fills.
func (s *Store) Drop(keys ...Key) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.spoilLocked(func(k *Key) bool { return k.URL == keys[0].URL && slices.Contains(keys, *k) })
	for _, k := range keys {
		if res := s.resources[k]; res != nil {
			s.dropLocked(res)
		}
	}
}

func (s *Store) spoilLocked(matches func(*Key) bool) {
	for f := range s.fills {
		if matches(&f.id.key) {
			f.spoiled = true
			f.endPauseLocked()
			f.endLocked()
		}
	}
}
