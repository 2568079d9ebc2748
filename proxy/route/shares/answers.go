package shares

import (
	"math"
	"strconv"
	"time"

	"github.com/edgeproxy/edgeproxy/proxy/route/internal/hashes"
	"github.com/edgeproxy/edgeproxy/proxy/route/reports"
)

// A report that raises a claim asks a question, which is a number. Each peer lowers its ceilings, and repeats the number
// in a report with its counts. Only those answers settle the claim. Both notes end with that, so they cost a steady mesh nothing.

const (
	questionTopic = "q" // of the note with the number of a POP's latest question
	answerTopic   = "a" // of the notes with the numbers of other POPs

	// Each process starts at a hash of its name and the time, and takes only its latest numbers for answers. So an
	// answer needs no name, and a number does not outlive its process.
	firstQuestions  = 1 << 46
	recentQuestions = 1 << 12
)

// dialogue is the state of the questions between this POP and one peer.
type dialogue struct {
	asked     int64     // the peer's open question, or 0
	answered  int64     // the latest question of this POP that the peer has repeated
	owed      int64     // a question of this POP, which is open if it is above answered
	owedSince time.Time // when that was asked
}

// learn applies the notes of the peer's report, and reports whether they have a new question. latest is this POP's.
func (g *dialogue) learn(notes reports.Notes, latest int64) (asks bool) {
	for _, note := range notes[answerTopic] {
		if n := numberIn(note); latest-recentQuestions < n && n <= latest {
			g.answered = max(g.answered, n)
		}
	}
	before := g.asked
	g.asked = 0
	for _, note := range notes[questionTopic] {
		g.asked = numberIn(note)
	}
	return g.asked != 0 && g.asked != before
}

// await records that this POP waits for the answer to a question.
func (g *dialogue) await(question int64, now time.Time) {
	if g.owed <= g.answered {
		g.owed, g.owedSince = question, now
	}
}

// withdraw records that this POP needs no answer any more. An overdue peer stays so until it answers.
func (g *dialogue) withdraw(now time.Time) {
	if !g.isOverdue(now) {
		g.owed = 0
	}
}

// isOverdue reports whether the peer leaves a question open, as it does if it sends reports but reads none.
func (g *dialogue) isOverdue(now time.Time) bool {
	return g.owed > g.answered && now.Sub(g.owedSince) > reports.SilentAfter
}

// ask begins a new question of the POP with this name.
func (x *Exchange) ask(self string, now time.Time) {
	if x.question == 0 {
		x.question = int64(hashes.Mix(hashes.Of(self)^uint64(now.UnixNano())) % firstQuestions)
	}
	x.question++
}

// answers returns the notes that repeat the open questions of the peers.
func (x *Exchange) answers() (notes []reports.Note) {
	for _, p := range x.peers {
		if p.dialogue.asked != 0 && !p.IsExpired {
			notes = append(notes, numberNote(p.dialogue.asked))
		}
	}
	return notes
}

// answeredQuestion returns the latest question that all peers have answered, except silent and overdue ones, and those
// that abstain at the backend.
func (d *Division) answeredQuestion(b Backend) int64 {
	if d.first == someLacking {
		return 0
	}
	answered := int64(math.MaxInt64)
	for _, p := range d.peers {
		if !p.IsSilent(d.now) && !p.dialogue.isOverdue(d.now) && d.needsAnswer(p, b) {
			answered = min(answered, p.dialogue.answered)
		}
	}
	return answered
}

// settlement follows what the peers know of this POP's use of one backend. A lower value applies at once, and a higher one
// when they have answered.
type settlement struct {
	guessed  int64 // the count or claim that they seem to know
	raised   int64 // becomes guessed when all have sent a report after that of raisedAt has reached them
	raisedAt time.Time

	confirmed int64 // the claim that they have answered
	asked     int64 // becomes confirmed when all have answered the question askedIn
	askedIn   int64
}

// guess updates guessed for the last reported value. The peers seem to have all reports up to knownUntil.
func (s *settlement) guess(reported int64, knownUntil, now time.Time) {
	s.guessed, s.raised = min(s.guessed, reported), min(s.raised, reported)
	if !knownUntil.Before(s.raisedAt) {
		s.guessed = s.raised
	}
	if s.guessed == s.raised && reported > s.guessed {
		s.raised, s.raisedAt = reported, now
	}
}

// confirm updates confirmed for the last reported claim, which the question latest covers.
func (s *settlement) confirm(claim, answered, latest int64) {
	s.confirmed, s.asked = min(s.confirmed, claim), min(s.asked, claim)
	switch {
	case answered >= latest:
		s.confirmed, s.asked = claim, claim
	case answered >= s.askedIn, s.confirmed == s.asked:
		s.confirmed, s.asked, s.askedIn = s.asked, claim, latest
	}
}

// settle sets what the peers know of each share, after a report. It returns the note of a question that is still open.
func (d *Division) settle() (question []reports.Note) {
	latest, isOpen := d.x.question, false
	for _, b := range d.backends {
		known, count, claim := &b.Share.settlement, d.view.Sender.Count(b.ID), d.x.sentClaims[b.ID]
		b.Share.reported = count
		known.guess(max(count, claim), d.knownUntil, d.now)
		known.confirm(claim, d.answeredQuestion(b), latest)
		b.Share.settled.Store(max(min(known.guessed, count), known.confirmed))
		isOpen = isOpen || known.confirmed < claim
	}
	if asks := d.divides && (isOpen || d.raisesClaim); !asks {
		for _, p := range d.peers {
			p.dialogue.withdraw(d.now)
		}
		return nil
	}
	for _, p := range d.peers {
		p.dialogue.await(latest, d.now)
	}
	return []reports.Note{numberNote(latest)}
}

func numberNote(n int64) reports.Note { return reports.Note{Text: strconv.FormatInt(n, 36)} }

// numberIn returns the number of a question or an answer, or 0 if it is invalid.
func numberIn(note reports.Note) int64 {
	n, err := strconv.ParseInt(note.Text, 36, 64)
	if err != nil {
		return 0
	}
	return n
}
