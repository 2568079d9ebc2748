package silence

import "time"

// Alternative says which other backend a client could get. One on the same machine does not count.
type Alternative uint8

const (
	NoAlternative Alternative = iota
	AnyBackend                // one that works, but is full, in another region, or of a canary or a fallback
	EqualBackend              // one that works and has room, of the same app and region
)

// Action is what a client does that has reserved a backend, and has sent nothing to it.
type Action uint8

const (
	Proceed Action = iota
	Hold           // it asks again soon; a request must not enter a connection that may be dead
	Swap           // it takes an equal backend if it can reserve one, and otherwise holds
	GiveUp         // it goes on as after a failed connect
)

// Client is such a client.
type Client struct {
	IsBound    bool // it may have a session at the backend
	HasAttempt bool // it may try another backend after a failed connect
}

// Advise returns what the client does.
func (c Client) Advise(stage Stage, other Alternative) Action {
	switch {
	case stage == Answers || other == NoAlternative:
		return Proceed
	case stage >= Silent && !c.IsBound && other == EqualBackend:
		return Swap
	case stage == Lost && c.HasAttempt:
		return GiveUp
	case stage >= TimedOut: // no client is held for longer than a connect may take
		return Proceed
	}
	return Hold
}

// ownProof is the time for which the connection of a read must be unanswered too. A full listen queue drops probes,
// while the app works on its requests.
const ownProof = 500 * time.Millisecond

// Read is a safe request that was sent, and waits for its response.
type Read struct {
	Stage      Stage         // of its backend
	Other      Alternative   // to that backend
	Unanswered time.Duration // for which a packet on its own connection or link has had no answer
	HasNewLink bool          // new connections to its backend take another link
}

// ShouldRepeat reports whether the read is given up, and sent once more. It stays if it has nowhere to go, because
// it may still outlast the outage. lostAfter is the result of State.LostAfter.
func (r Read) ShouldRepeat(lostAfter time.Duration) bool {
	hasLostBackend := r.Stage == Lost && r.Other != NoAlternative && r.Unanswered >= ownProof
	hasLostLink := r.HasNewLink && r.Unanswered >= lostAfter
	return hasLostBackend || hasLostLink
}
