package cache

import (
	"cmp"
	"hash/maphash"
	"net/http"
	"net/netip"
	"strconv"
	"strings"
	"time"
)

// Version identifies the body of an answer, as far as its header does.
type Version struct {
	status    int
	validator uint64 // hash of its ETag, date or Location; 0 if it has none
	length    int64  // -1 if it is unknown
}

var versionSeed = maphash.MakeSeed()

// VersionOf returns the version of an answer. For a range or a 304, it is that of the whole answer.
func VersionOf(status int, h http.Header) Version {
	v, length := Version{status: status, length: -1}, h.Get("Content-Length")
	if status == http.StatusPartialContent || status == http.StatusNotModified {
		v.status = http.StatusOK
		_, length, _ = strings.Cut(h.Get("Content-Range"), "/")
	}
	if text := cmp.Or(strings.TrimPrefix(h.Get("Etag"), "W/"), h.Get("Last-Modified"), h.Get("Location")); text != "" {
		v.validator = maphash.String(versionSeed, text)
	}
	// Apps compress a whole answer but not its ranges, so the compressed length is the last resort.
	if n, err := strconv.ParseInt(length, 10, 64); err == nil && (v.validator == 0 || h["Content-Encoding"] == nil) {
		v.length = n
	}
	return v
}

func (v Version) isKnown() bool { return v.validator != 0 || v.length >= 0 }

// Differs reports whether two answers are known to be different.
func (v Version) Differs(w Version) bool {
	return v.status != w.status || v.isKnown() && v.validator != w.validator || min(v.length, w.length) >= 0 && v.length != w.length
}

// Sighting is an answer whose Reason needs a stranger.
type Sighting struct {
	Policy   Policy
	Request  http.Header
	Version  Version
	Client   netip.Addr
	Logins   []string // as in Answer
	IsPublic bool     // the URL is known not to be a link for one use
}

// sighting is the last Sighting of one form of a URL.
type sighting struct {
	version     Version
	sender      sender
	pausedUntil time.Time
}

const maxSightings = 1 << 14

// Sight reports whether the POP should fetch an answer as a stranger: if it is public, or another visitor has got
// the same. After that it returns false for a minute, unless the fill is kept in a form that the visitor can use.
// isFirst means that no earlier visitor is known.
func (f *Fill) Sight(seen Sighting, now time.Time) (fetch, isFirst bool) {
	s := f.store
	id := maphash.Comparable(s.seed, flight{crowd{key: f.id.key}, formOf(seen.Policy.vary, seen.Request)})
	next := &sighting{version: seen.Version, sender: senderOf(seen, s.seed)}
	if seen.Version.length > MaxBody || !seen.IsPublic && !seen.Version.isKnown() {
		return false, false
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	last := s.sightings[id]
	if f.spoiled || last != nil && now.Before(last.pausedUntil) {
		return false, false
	}
	isShared := last != nil && !last.sender.mayBe(next.sender) && !next.version.Differs(last.version)
	if fetch = seen.IsPublic || isShared; fetch {
		next.pausedUntil, f.paused, f.visitor = now.Add(unsharedTime), next, seen.Request.Clone()
	}
	if last == nil && len(s.sightings) >= maxSightings {
		clear(s.sightings) // most are of URLs that had one visitor
	}
	s.sightings[id] = next
	return fetch, last == nil
}

// endPauseLocked lets the POP fetch the fill's answer again at once, because this fetch has not failed.
func (f *Fill) endPauseLocked() {
	if f.paused != nil {
		f.paused.pausedUntil = time.Time{}
	}
}
