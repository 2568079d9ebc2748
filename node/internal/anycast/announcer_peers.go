package anycast

import (
	"cmp"
	"slices"
	"strconv"
	"strings"

	"github.com/edgeproxy/edgeproxy/geo/steering"
	"github.com/edgeproxy/edgeproxy/gossip/poplist"
	"github.com/edgeproxy/edgeproxy/gossip/poptags"
)

// Values of the tag with which a POP reports whether it announces the address.
const (
	tagOn     = "on"      // the POP announces the address
	tagFaulty = "faulty " // the POP announces the address, but has not been able to serve since this mesh time in milliseconds

	// TagOff means that the POP has the address and does not announce it.
	TagOff = "off"
)

// Mesh exchanges the tags of the POPs.
type Mesh interface {
	poplist.Source
	// AnycastTag returns the last tag of this POP, or "".
	AnycastTag() string
	SetAnycastTag(tag string)
}

// updateTag updates this POP's tag: whether it announces the address, and since when it is faulty.
func (a *Announcer) updateTag(faulty bool) {
	old, tag := a.mesh.AnycastTag(), TagOff
	switch {
	case !a.Announced():
	case faulty && strings.HasPrefix(old, tagFaulty):
		return
	case faulty:
		tag = tagFaulty + strconv.FormatInt(a.cfg.Now().UnixMilli(), 10)
	default:
		tag = tagOn
	}
	if tag != old {
		a.mesh.SetAnycastTag(tag)
	}
}

// situation returns the facts by which package steering decides whether this POP announces its
// addresses.
func (a *Announcer) situation(serves bool) steering.Situation {
	s := steering.Situation{State: a.pop.State(), Serves: serves, InService: 1}
	own := a.mesh.AnycastTag()
	all, heard, dead := 1, 1, a.pop.Dead()
	for _, p := range a.mesh.POPs().Peers {
		tag := p.Tags[poptags.Anycast]
		if tag == "" || !p.Alive && dead[p.Name] {
			continue // it has no anycast address, or does not count
		}
		all++
		if !p.Alive {
			continue
		}
		heard++
		if p.State == steering.Stopping || a.pop.InMaintenance(p.Name) {
			continue
		}
		s.InService++
		if tag != TagOff {
			s.Announcing++
		}
		if tag == tagOn {
			s.Serving++
		} else {
			s.NotServing++
		}
		if strings.HasPrefix(tag, tagFaulty) && cmp.Or(cmp.Compare(tag, own), cmp.Compare(p.Name, a.cfg.Self)) < 0 {
			s.Before++
		}
	}
	s.Isolated = steering.Isolated(heard, all)
	if silent := a.silentPeers(); silent >= heard { // this POP may be the one that is cut off, also if it is one of two
		s.Serving += silent
	}
	return s
}

// silentPeers returns the number of POPs with the address that do not answer, and may still serve.
func (a *Announcer) silentPeers() (n int) {
	pops := a.mesh.POPs()
	for _, peers := range [...][]poplist.POP{pops.Peers, pops.Absent} {
		for _, p := range peers {
			stopped := p.State == steering.Stopping || slices.Contains(pops.Stopped, p.Name)
			if !p.Alive && p.Tags[poptags.Anycast] != "" && !stopped && !a.pop.InMaintenance(p.Name) {
				n++
			}
		}
	}
	return n
}
