package outcome

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"encoding/gob"
	"hash/crc32"
	"maps"
	"slices"
	"strings"
)

// past is the saved state of a site. Later versions read it, so fields keep their names and types.
type past struct {
	Paths    pathSet             // that were served
	Places   map[Part]*partScore // gob stores this field's name in routing.db.visits
	Accepted bool                // the pasts of other POPs no longer apply
	Homes    map[string]Home     // by app; may be nil
}

func newPast() *past { return &past{Places: map[Part]*partScore{{}: {}}} }

func (p *past) site() *partScore { return p.Places[Part{}] }

// score returns the score of a part, or nil. If add is true, it adds a missing one if there is room.
func (p *past) score(key Part, add bool) *partScore {
	found := p.Places[key]
	if found == nil && add && len(p.Places) < maxParts && len(key.Name) < maxNameBytes {
		found = new(partScore)
		p.Places[Part{strings.Clone(key.Name), key.Writes, key.TLS}] = found
	}
	return found
}

// prune drops the parts with the fewest clients, if there is no room for another.
func (p *past) prune() {
	if len(p.Places) < maxParts {
		return
	}
	keys := slices.DeleteFunc(slices.Collect(maps.Keys(p.Places)), func(k Part) bool { return k.Name == "" || p.Places[k].Run.Warns })
	slices.SortFunc(keys, func(k, l Part) int {
		a, b := p.Places[k], p.Places[l]
		return cmp.Or(cmp.Compare(a.All, b.All), cmp.Compare(a.LastServed, b.LastServed), cmp.Compare(k.Name, l.Name))
	})
	for _, k := range keys[:min(len(keys), sparePlaces)] {
		delete(p.Places, k)
	}
}

// Past returns all that the site has learned, in less than 350 KB, or nil if it has had no visit.
func (s *Site) Past() []byte {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.past == nil {
		return nil
	}
	var b bytes.Buffer
	_ = gob.NewEncoder(&b).Encode(s.past) // it fails only for other types
	return binary.BigEndian.AppendUint32(b.Bytes(), crc32.ChecksumIEEE(b.Bytes()))
}

// Restore continues with the Past of an earlier process. It ignores invalid data.
func (s *Site) Restore(data []byte) {
	if p := decodePast(data); p != nil {
		s.mu.Lock()
		defer s.mu.Unlock()
		s.past = p
	}
}

// Borrow expects what the Past of another POP has served, and this POP has not. It ignores invalid data.
func (s *Site) Borrow(data []byte) {
	peer := decodePast(data)
	s.mu.Lock()
	defer s.mu.Unlock()
	if peer == nil || s.past == nil || s.past.Accepted {
		return
	}
	s.past.Paths.merge(&peer.Paths)
	for app, home := range peer.Homes {
		if _, known := s.past.Homes[app]; !known {
			home.Check = HomeCheck{}
			s.past.setHome(app, home)
		}
	}
	for key, remote := range peer.Places {
		if p := s.past.score(key, remote.LastServed != 0); p != nil && p.LastServed == 0 && remote.LastServed != 0 {
			p.Refused, p.All, p.Borrowed = remote.Refused, remote.All, true
		}
	}
}

func decodePast(data []byte) *past {
	p, end := newPast(), len(data)-crc32.Size
	if end < 0 || crc32.ChecksumIEEE(data[:end]) != binary.BigEndian.Uint32(data[end:]) {
		return nil
	}
	if gob.NewDecoder(bytes.NewReader(data)).Decode(p) != nil || len(p.Places) > maxParts {
		return nil
	}
	return p
}
