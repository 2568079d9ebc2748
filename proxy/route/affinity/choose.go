package affinity

import (
	"math"
	"slices"

	"github.com/edgeproxy/edgeproxy/mesh"
)

// Facts are all that decides the backend of a key whose own does not work, or that has none. The clients of a key come
// to several POPs at once, so each fact is the same at all of them, apart from those that are named as exceptions.
type Facts struct {
	Hash uint64

	// HasLost is set if the key is bound to a backend that cannot serve it.
	HasLost bool
	// Lost is the row of that backend, or zero if it has gone. HasFailed is set if no operator has taken it out.
	// Both are exceptions while a change of the row has reached only some POPs. The later move wins.
	Lost      Backend
	HasFailed bool

	// Remembered is the working backend that the client's cookie names for a key without a binding, or "". It is an
	// exception, because the clients of a key can have different cookies. The earlier binding wins.
	Remembered string

	// Candidates are the backends that work. Exception: a POP also leaves out those that only it cannot reach. If it
	// then moves the key, the others follow.
	Candidates []Candidate

	// LacksNews is an exception: this POP knows that it lacks the binding or its backend. So it chooses nothing.
	LacksNews bool
}

// Backend is what the row of a backend says.
type Backend struct {
	ID, Region string
	Capacity   float64
}

// Candidate is a backend that a key can get.
type Candidate struct {
	Backend

	// Distance from the client is an exception. It does not count for a key that has lost its backend. If two POPs
	// give a new key different regions, the earlier binding wins.
	Distance float64
	// IsCrowded is an exception, and is set only for a new key. See Table.Propose.
	IsCrowded bool
}

// Decision is the result of Choose.
type Decision struct {
	Backend      string // "" if there is none
	Waits        bool   // the client must ask again
	IsRemembered bool   // the backend is Facts.Remembered
	PassedOver   int    // the crowded backends that the key would have preferred
}

// Choose returns the backend with the key's highest score in the nearest regions. For a key that has lost its backend,
// the region of that one is the nearest, and all others are equally far away.
func Choose(f Facts) Decision {
	switch {
	case f.LacksNews:
		return Decision{Waits: true}
	case f.Remembered != "":
		return Decision{Backend: f.Remembered, IsRemembered: true}
	}
	best, highest := "", rank{distance: math.Inf(1), score: math.Inf(-1)}
	var crowded []rank
	for _, c := range f.Candidates {
		distance := f.distance(c)
		if distance > highest.distance {
			continue
		}
		switch r := (rank{distance, f.score(c.Backend)}); {
		case c.IsCrowded:
			crowded = append(crowded, r)
		case r.beats(highest):
			best, highest = c.ID, r
		}
	}
	return Decision{Backend: best, PassedOver: len(slices.DeleteFunc(crowded, highest.beats))}
}

// rank is the place of a backend in the order of a key.
type rank struct{ distance, score float64 }

func (a rank) beats(b rank) bool {
	return a.distance < b.distance || a.distance == b.distance && a.score > b.score
}

func (f *Facts) distance(c Candidate) float64 {
	switch {
	case !f.HasLost:
		return c.Distance
	case c.Region == f.Lost.Region:
		return 0
	}
	return 1
}

// score ranks a backend for the key. A key whose backend has failed takes those below it first. Otherwise it would go
// back and forth between two backends, if two POPs each reach only one of them.
func (f *Facts) score(b Backend) float64 {
	score := mesh.Score(f.Hash, b.ID, b.Capacity)
	if f.HasFailed && score > mesh.Score(f.Hash, f.Lost.ID, f.Lost.Capacity) {
		return -1 / score // below all others, in the same order
	}
	return score
}
