package outcome

import (
	"net/netip"
	"sync/atomic"
)

// A TCP server that is full, or has blocked the POP, sends a few bytes and closes the connection. So do a daytime
// server, and a mail server that a health check visits. The POP reads no protocol, so it compares: a client is turned
// away if it begins as it did before, and the backend hangs up after an unusual answer, and after fewer than it gave then.

const (
	// MaxAnswers is the number of answers up to which connections are compared. A full database sends two: its
	// greeting, and an error for the login.
	MaxAnswers = 3

	// calmDialogues is the number of dialogues in a row after which it is unusual that a stranger is refused in the
	// greeting. Some mail servers refuse most strangers there.
	calmDialogues = 16

	// tlsAlertBytes is the length of the alert with which a TLS server rejects a hello. Scanners provoke many.
	tlsAlertBytes = 7
)

// Dialogue describes the start of a TCP connection.
type Dialogue struct {
	Client  netip.Addr
	Backend *Streak
	Opening int32 // bytes of the client's first message; 0 if it has sent none
	Answers int32 // of the backend, including its greeting
	Bytes   int32 // of all answers; at most 16 bits count
}

// dialogues has how far the latest clients of an app have got.
type dialogues struct {
	reached keySet        // client, opening and answers
	usual   keySet        // answers and their bytes, after which a client went on
	calm    atomic.Int32  // dialogues since a client was last refused in the greeting, up to calmDialogues
	cutOff  atomic.Uint32 // the hash of the last client that has got less far than before, until one gets all answers
}

// keySet has the latest values of dialogueKey, and counts each in its low bits. Of two with the same high byte the
// later one stays.
type keySet [256]atomic.Uint32

// times returns how often a key was added, up to regularAfter.
func (s *keySet) times(key uint32) uint32 {
	if entry := s[key>>24].Load(); entry&^regularAfter == key {
		return entry & regularAfter
	}
	return 0
}

func (s *keySet) add(key uint32) {
	if n := s.times(key); n < regularAfter {
		s[key>>24].Store(key + n + 1)
	}
}

// dialogueKey returns a hash whose two low bits are 0. clientHash is 0 for a key that applies to all clients.
func dialogueKey(clientHash uint32, bytes, answers int32) uint32 {
	return (clientHash + uint32(bytes*(MaxAnswers+1)+answers)) * 0x9e3779b1 &^ regularAfter
}

// refusal is the number of answers and of bytes with which a backend turns clients away, or 0.
type refusal uint32

func (r refusal) answers() int32 { return int32(r >> 16) }

func (d Dialogue) asRefusal() refusal { return refusal(d.Answers<<16 | d.Bytes&0xffff) }

// looksRefused reports whether the client has got as much as the last client that its backend has turned away.
func (d Dialogue) looksRefused() bool {
	last := refusal(d.Backend.refusal.Load())
	return last != 0 && last == d.asRefusal()
}

// MayBeRefused reports whether the backend may be turning the client away: it has done so with the last one, and
// this one has got as much, or no answer yet.
func (d Dialogue) MayBeRefused() bool {
	return d.looksRefused() || d.Answers == 0 && d.Backend.refusal.Load() != 0
}

// Continued learns from a connection that has got another answer, from the second one up to MaxAnswers.
// bytesBefore are those of its earlier answers.
func (c *Counter) Continued(d Dialogue, bytesBefore int32) {
	known, client := &c.ensureHistory().dialogues, hashOf(d.Client)
	known.reached.add(dialogueKey(client, d.Opening, d.Answers))
	known.usual.add(dialogueKey(0, bytesBefore, d.Answers-1))
	if d.Answers == 2 {
		known.reached.add(dialogueKey(client, 0, 2)) // a refusal in the greeting comes before the opening
		if known.calm.Load() < calmDialogues {
			known.calm.Add(1)
		}
	}
	if d.Answers == MaxAnswers && known.cutOff.Load() != 0 {
		known.cutOff.Store(0)
	}
	if last := refusal(d.Backend.refusal.Load()); last != 0 && d.Answers > last.answers() {
		d.Backend.refusal.Store(0)
	}
}

// TurnsAway reports whether the backend has refused a client. The backend has closed right after a short answer.
func (c *Counter) TurnsAway(d Dialogue) bool {
	known := &c.ensureHistory().dialogues
	if isTLSAlert := d.Opening > 0 && d.Answers == 1 && d.Bytes == tlsAlertBytes; isTLSAlert {
		return false
	}
	if known.usual.times(dialogueKey(0, d.Bytes, d.Answers)) > 0 {
		return false // as when the backend is restarted, or takes only one request on each connection now
	}
	gotFurther := known.noteCutOff(d)
	endsCalm := d.Opening == 0 && known.calm.Load() > 0 && known.calm.Swap(0) >= calmDialogues
	if gotFurther || endsCalm {
		d.Backend.refusal.Store(uint32(d.asRefusal()))
	}
	return gotFurther || d.looksRefused()
}

// noteCutOff records a dialogue that the backend has ended, and reports whether its client used to get further. A scanner
// may do so by chance. So the client must have done it regularly, or the same must have happened to another address.
func (k *dialogues) noteCutOff(d Dialogue) bool {
	client := hashOf(d.Client)
	times := k.reached.times(dialogueKey(client, d.Opening, d.Answers+1))
	if times == 0 {
		return false
	}
	last := k.cutOff.Swap(client)
	return times == regularAfter || last != 0 && last != client
}
