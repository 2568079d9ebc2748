// Package steering decides to which POPs new clients are sent. Everything that sends clients, such
// as public DNS, follows one State for each POP.
package steering

import "slices"

// State decides whether new clients are sent to a POP. Open connections go on in every state, and a
// client that comes anyway is served as long as the POP listens.
type State string

// The states. If several hold for a POP, the first one counts.
const (
	Silent      State = "silent"      // the POP does not answer
	Stopping    State = "stopping"    // it ends
	Starting    State = "starting"    // it does not serve yet
	Maintenance State = "maintenance" // an operator has taken it out of service
	Failing     State = "failing"     // it has a fault, such as a full disk
	Ready       State = "ready"
)

var statesByRank = []State{Silent, Stopping, Starting, Maintenance, Failing, Ready}

// Of returns the state of a POP for which all of these hold. A state that this version does not
// know counts as Failing, and none at all is Ready.
func Of(states ...State) State {
	first := len(statesByRank) - 1
	for _, s := range states {
		rank := slices.Index(statesByRank, s)
		if rank < 0 && s != "" {
			rank = slices.Index(statesByRank, Failing)
		}
		if rank >= 0 {
			first = min(first, rank)
		}
	}
	return statesByRank[first]
}
