package upgrade

import (
	"fmt"

	"github.com/edgeproxy/edgeproxy/gossip/peers"
	"github.com/edgeproxy/edgeproxy/gossip/protocol"
	"github.com/edgeproxy/edgeproxy/internal/handover"
	"github.com/edgeproxy/edgeproxy/internal/human"
)

// CheckPredecessor returns an error if the old process is too old and has peers. They work with that process, so they may
// be as old, and this one would cut the POP off from them. It changes no file. Call it before files are taken from inherited.
func CheckPredecessor(inherited *handover.Inherited, state State, db string) error {
	if !isTooOld(inherited, state) {
		return nil
	}
	const refusal = "the running version is too old for an upgrade in place while it has peers"
	known, err := peers.Open(db+".peers", nil) // nothing is saved
	if err != nil {
		return fmt.Errorf("%s (%w): %s", refusal, err, protocol.Remedy)
	}
	if names := known.Names(); len(names) > 0 {
		return fmt.Errorf("%s (%s): %s", refusal, human.List(names, 3), protocol.Remedy)
	}
	return nil
}

// isTooOld reports whether the old process is known to be below protocol.Oldest.
func isTooOld(inherited *handover.Inherited, state State) bool {
	if state.Protocol != 0 {
		return state.Protocol < protocol.Oldest
	}
	// A process of 1.1 sends no number, but is the first that passes FileKeys. If it cannot write files, it passes
	// no FileBindings either. If only FileKeys fails, which is rare, it is refused by mistake, and keeps serving.
	return inherited.Has(FileBindings) && !inherited.Has(FileKeys)
}
