package steering

import (
	"cmp"
	"crypto/sha256"
	"encoding/binary"
	"slices"

	"github.com/edgeproxy/edgeproxy/geo"
)

// maxPOPs is the most POPs in an answer. It is no setting, so that all POPs give the same answer.
const maxPOPs = 3

// POP is a POP to which new clients can be sent.
type POP struct {
	Node     string
	Position geo.Vector
	State    State // as the POP reported it last
	Silent   bool  // it does not answer
	New      bool  // it was in another state a moment ago, and may be again soon
	Region   geo.Region
}

func (p *POP) site() geo.Site { return geo.Site{Region: p.Region, At: p.Position} }

// View is what one POP knows of all POPs.
type View struct {
	Self     string
	Isolated bool // Self hears only few of the other POPs, see the function Isolated
	POPs     []POP
}

// Client is the client for which POPs are chosen.
type Client struct {
	Position geo.Vector // unknown: POPs near View.Self are chosen
	Network  string     // clients of one network get the same of several POPs at one place
	Place    geo.Place  // can rule out regions, see geo.Near; Position replaces its At
}

// Choose returns the POPs to which a client should go: of those that can serve, the ones that
// geo.Near finds near. If none can serve, it returns those that are most likely to be able to
// soon. settled is false if a POP that belongs in the answer is missing.
//
// serves reports whether a POP can serve the client's app.
func (v *View) Choose(c Client, serves func(node string) bool) (chosen []POP, settled bool) {
	self := slices.IndexFunc(v.POPs, func(p POP) bool { return p.Node == v.Self })
	if !c.Position.Known() && self >= 0 {
		c.Position = v.POPs[self].Position
	}
	c.Place.At = c.Position
	best := lastResort
	for i := range v.POPs {
		best = min(best, v.POPs[i].usability(v.Isolated, serves))
	}
	isUsable := func(p *POP) bool { return p.usability(v.Isolated, serves) == best }
	found := v.nearPOPs(&c, func(*POP) bool { return true })
	settled = !slices.ContainsFunc(found.list[:found.count], func(p candidate) bool { return !isUsable(p.POP) })
	if !settled {
		found = v.nearPOPs(&c, isUsable)
	}
	chosen = found.pops()
	if v.Isolated && self >= 0 && !slices.Contains(chosen, v.POPs[self]) && v.POPs[self].usability(true, serves) <= justReady {
		chosen = append(chosen, v.POPs[self]) // the only POP that is certainly alive
	}
	return chosen, settled
}

// nearPOPs returns those of the included POPs that are near the client, the nearest first.
func (v *View) nearPOPs(c *Client, include func(*POP) bool) (found nearest) {
	near := geo.Near(c.Place, len(v.POPs), func(i int) (geo.Site, bool) { return v.POPs[i].site(), include(&v.POPs[i]) })
	for i := range v.POPs {
		if p := &v.POPs[i]; near.Has(p.site()) && include(p) {
			found.add(candidate{p, p.Position.Distance(c.Position)}, c.Network)
		}
	}
	return found
}

// Isolated reports whether a POP hears fewer than half of all POPs, itself included. Then it is
// probably cut off, and the others serve.
func Isolated(heard, all int) bool { return 2*heard < all }

// Usabilities, best first.
const (
	canServe = iota
	justReady
	withoutBackend
	hasFault
	isSilent
	inMaintenance
	lastResort // the POP starts or stops
)

func (p *POP) usability(isolated bool, serves func(string) bool) int {
	switch {
	case p.Silent && !isolated, p.State == Silent:
		return isSilent
	case p.State == Failing:
		return hasFault
	case p.State == Maintenance:
		return inMaintenance
	case p.State != Ready:
		return lastResort
	case !serves(p.Node):
		return withoutBackend
	case p.New:
		return justReady
	}
	return canServe
}

// orderHash returns a number that looks random and is the same on all POPs.
func orderHash(node, network string) uint64 {
	sum := sha256.Sum256([]byte(node + "\x00" + network))
	return binary.BigEndian.Uint64(sum[:])
}

type candidate struct {
	*POP
	distance float64 // km
}

// nearest has the POPs that are nearest to a client, in order.
type nearest struct {
	list  [maxPOPs]candidate
	count int
}

// add inserts the candidate by its distance, if there is room or it is nearer than the last one.
// Which of several POPs at one place are named depends on the client's network.
func (n *nearest) add(p candidate, network string) {
	before := func(q candidate) bool {
		return p.distance < q.distance || p.distance == q.distance &&
			cmp.Or(cmp.Compare(orderHash(p.Node, network), orderHash(q.Node, network)), cmp.Compare(p.Node, q.Node)) < 0
	}
	at := n.count
	for at > 0 && before(n.list[at-1]) {
		at--
	}
	if at == maxPOPs {
		return
	}
	n.count = min(n.count+1, maxPOPs)
	copy(n.list[at+1:n.count], n.list[at:])
	n.list[at] = p
}

func (n *nearest) pops() (list []POP) {
	list = slices.Grow(list, n.count)
	for _, p := range n.list[:n.count] {
		list = append(list, *p.POP)
	}
	return list
}
