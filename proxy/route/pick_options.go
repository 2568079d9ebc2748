package route

import (
	"time"

	"github.com/edgeproxy/edgeproxy/proxy/route/internal/hashes"
	"github.com/edgeproxy/edgeproxy/proxy/route/regional"
)

// pickOptions are the input of a pick, which works on a copy. Between two picks the caller changes them: the choice of the
// app and a failed reservation leave out more targets, and a pick that has found none leads to overlooking more.
type pickOptions struct {
	purpose   purpose
	client    clientOptions
	overlooks overlooked
	guest     *regional.Request // nil if the client cannot be a guest
	tried     []*Slot
	now       time.Time
	random    uint64

	// What the router knows of the mesh.
	*estimate
	retention float64 // of the estimate
	alone     bool    // no other POP has connections that count
	endsEarly bool    // some connections have ended early, which Router.EndsEarly records
	hangsUp   bool    // some backend is known to hang up early

	trustDownBefore int64  // skip the targets that were down before this time; a pick takes it from the app
	avoidedPOP      string // skip the targets behind this POP, through which a connect has just failed
	sparesHollow    bool   // skip a target that closes on all clients, even as the last choice
	checksCeilings  bool   // skip the targets at which this POP has used its share
	asksPOPs        bool   // skip the targets whose POP does not count their connections
}

// purpose says what the caller does with a pick. Only one for a connect is counted.
type purpose uint8

const (
	toConnect purpose = iota
	toExplain
	toRank // the caller picks several, and the client can wait for any of them
)

// clientOptions say how long a client can wait.
type clientOptions struct {
	waitsForRight bool  // it can wait for a right or a claim
	hasWaited     bool  // it has waited, and so is no new demand
	cannotQueue   bool  // it cannot wait in a queue for a slot
	isLastTry     bool  // it is a connection that can wait no longer
	fullSince     int64 // the answers "full" of other POPs since this time apply to it
}

// overlooked are the reasons against a target that a pick ignores.
type overlooked struct {
	estimate bool // other POPs may have filled it up meanwhile
	ejection bool // this POP has ejected it
	outliers bool // it is an outlier
}

// pickResult is the output of a pick.
type pickResult struct {
	target *Target // nil if none has room
	tier   int
	random uint64 // for the next pick
	findings
}

// findings are what a pick has learned about the targets that it could not take.
type findings struct {
	obtainable, unobtainable missingRight // the best targets for which only a right or a claim is missing
	claimsLast               bool         // unobtainable is claimed only if the client finds nothing else
	awaitsClaim              bool         // a claim can raise this POP's share of obtainable

	uncounted  *Target      // the client counts as its demand only when it gets the slot
	travel     travel       // whether waiting beats the trip to a farther region
	visit      visit        // where the request would go as a guest
	overflowed *regionGroup // had no room, so that a near region got the client
}

// selection is a pick in progress. It has its own copy of the options.
type selection struct {
	pickOptions
	findings
}

// uniform returns the next random number in [0, 1).
func (s *selection) uniform() float64 {
	s.random = hashes.Mix(s.random)
	return float64(s.random>>11) / (1 << 53)
}
