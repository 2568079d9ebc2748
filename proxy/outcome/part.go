package outcome

import (
	"cmp"
	"math"
	"slices"
)

// second is a Unix time, or a number of seconds.
type second = uint32

const (
	voteInterval  = 3       // of one client at one part
	learnAgain    = 10 * 60 // after which a client counts again for the usual share
	witnessTime   = 15 * 60 // for which a failed client counts towards enoughClients
	minQuiet      = 20      // without a failure, before a warning can end in spite of its score
	enoughClients = 5
	youngVotes    = 40
	maxInRow      = 12
	maxVoters     = 64

	minute, hour, day = 60, 3600, 24 * 3600

	hardScore, warnScore, maxScore = 4.0, 20.0, 30.0
	blipTime, blipScore            = 4, 13.0 // the score pauses there, so that the restart of an app raises nothing
)

// partScore follows the visitors of one part of a site. Its score is the evidence that they fare worse than usual: a
// cumulative sum of log-likelihood ratios (CUSUM). The fields of the state are exported for encoding/gob.
//
// Each client has one vote in voteInterval. A refusal raises the score, by more if refusals are rare here. A hard
// failure adds hardScore, and a good vote lowers the score. A warning begins at warnScore if enough clients fail, and
// ends at 0. The usual share is not learned during a warning, so that an outage does not become usual.
type partScore struct {
	Refused, All float64 // votes from which the usual share of refusals is learned
	LastServed   second
	Borrowed     bool // another POP has served it, and this one has not
	Run          run

	IDs    [maxVoters]uint16 // of the latest clients
	Voters [maxVoters]voter
	Next   uint8 // the one that is replaced next
}

// run is the time since the score has left 0.
type run struct {
	Score          float64
	Since, Last    second // of the first and the last failure
	Low            second // of the last failure at a low score
	Votes          uint32 // failed ones
	Served, Failed uint64 // requests
	Symptom        Symptom
	FailingApp     FailingApp
	Lead           int // of Symptom over all others, up to maxLead
	Warns          bool
	Changed        bool // a vote after the last failure had another symptom, or none
	WithSite       bool // the whole site had a warning at the last failure
}

type voter struct {
	Voted, Learned, Served second
	Lessons                uint8 // votes that were learned, up to youngVotes
	InRow                  uint8 // failed votes since it was served
	Fails, Ignored         bool
}

func (p *partScore) voter(id uint16) *voter {
	i := slices.Index(p.IDs[:], id)
	if i < 0 {
		i = int(p.Next % maxVoters)
		p.IDs[i], p.Voters[i], p.Next = id, voter{}, p.Next+1
	}
	return &p.Voters[i]
}

// exists reports whether a POP has served the part, which may be nil.
func (p *partScore) exists() bool { return p != nil && (p.LastServed != 0 || p.Borrowed) }

func (p *partScore) hasServed(id uint16) bool {
	i := slices.Index(p.IDs[:], id)
	return i >= 0 && p.Voters[i].Served != 0
}

// vote counts a visit. site is the part of the whole site.
func (p *partScore) vote(b *ballot, site *partScore, now second) {
	c, r, usual := p.voter(b.client), &p.Run, max((p.Refused+1)/(p.All+2), 0.01)
	if now-c.Voted >= voteInterval || b.Outcome == Redirected && !c.Fails { // the first step of a loop looks good
		c.Voted = now
		if p.learn(c, b, now); b.Grade != Good {
			c.InRow = min(c.InRow+1, maxInRow)
		}
		r.Changed = r.Changed || b.Symptom != r.Symptom
		switch {
		case b.Grade == Good, b.Grade == Refused && usual > 0.5:
			c.Fails, c.Ignored = false, false
			p.lower(usual)
		case !c.Ignored:
			p.raise(c, b, usual, site, now)
		}
	}
	if b.Grade == Good {
		p.LastServed, p.Borrowed, c.Served, c.InRow = now, false, now, 0
	}
	if r.Score > 0 && b.Grade == Good {
		r.Served++
	} else if r.Score > 0 && c.Fails && !c.Ignored {
		r.Failed++
		if isPartOfOutage := b.Grade == Broken || b.Outcome == r.Symptom.Outcome; isPartOfOutage {
			r.FailingApp.AddFailure(b.app, b.began)
		}
	}
}

// learn adds a vote to the usual share. It takes the first votes of a client, and then one in ten minutes.
func (p *partScore) learn(c *voter, b *ballot, now second) {
	isDue := now-c.Learned >= learnAgain || c.Lessons < youngVotes && c.InRow < maxInRow
	if !isDue || b.Grade == Broken || p.Run.Warns || p.Borrowed {
		return
	}
	weight := 1.0
	if now-c.Learned < learnAgain { // so that one busy client does not outweigh the others
		weight = 0.3
	}
	if !b.known && b.Status != 0 { // most refusals of such paths are left out
		weight /= 5
	}
	if c.Learned, c.Lessons, p.All = now, min(c.Lessons+1, youngVotes), p.All+weight; b.Grade == Refused {
		p.Refused += weight
	}
}

func (p *partScore) lower(usual float64) {
	if r := &p.Run; r.Score > 0 {
		if r.Score -= max(math.Log(10*(1-usual)), 1.6); r.Score <= 0 {
			p.endRun()
		}
	}
}

// endRun ignores the clients that still fail, such as bots, until they are served.
func (p *partScore) endRun() {
	p.Run = run{}
	for i := range p.Voters {
		p.Voters[i].Ignored = p.Voters[i].Fails
	}
}

func (p *partScore) raise(c *voter, b *ballot, usual float64, site *partScore, now second) {
	r, again := &p.Run, c.Fails
	c.Fails = true
	enough := p.enoughFail(b, c.InRow/3, site, now) // a bot is not confirmed by visitors that fail now and then
	if again && !enough {
		return
	}
	isLow := r.Score <= blipScore-hardScore
	if isLow && !r.Warns && now-r.Last > minute { // earlier failures were something else
		*r = run{Score: r.Score, Since: now}
	}
	weight, limit := hardScore, maxScore
	if b.Grade == Refused {
		weight = math.Log(0.9 / min(usual, 0.5))
	}
	if isLow {
		r.Low = now
	}
	if now-r.Low < blipTime {
		limit = blipScore
	}
	r.Score, r.Last, r.Votes, r.Changed = min(r.Score+weight, limit), now, r.Votes+1, false
	r.Warns, r.WithSite = r.Warns || enough && r.Score >= warnScore, site.Run.Warns
	if r.Lead == 0 || r.Symptom == b.Symptom {
		r.Symptom, r.Lead = b.Symptom, min(r.Lead+1, maxLead)
	} else {
		r.Lead--
	}
}

// enoughFail reports whether five clients fail, or most of those that were served. One or two are enough only for a
// path that was served. If they are refused, they must be most of the whole site: otherwise they may be banned bots.
func (p *partScore) enoughFail(b *ballot, inRow uint8, site *partScore, now second) bool {
	from := cmp.Or(p.Run.Since, now) - day
	failed, served, both := p.clients(inRow, from, now)
	if both <= 2 && b.Grade == Refused {
		_, served, _ = site.clients(inRow, from, now)
	}
	return failed >= enoughClients || 2*both > served && (both > 2 || b.known)
}

// clients returns the numbers of clients that have failed inRow times, that were served after from, and for which both hold.
func (p *partScore) clients(inRow uint8, from, now second) (failed, served, both int) {
	for i := range p.Voters {
		c, fails := &p.Voters[i], 0
		if c.Fails && !c.Ignored && c.InRow >= inRow && now-c.Voted < witnessTime {
			fails = 1
		}
		if failed += fails; c.Served > from {
			served, both = served+1, both+fails
		}
	}
	return failed, served, both
}

// isOver reports whether the failures have ceased, although too few visitors have come to bring the score to 0.
func (p *partScore) isOver(site *partScore, now second) bool {
	r := &p.Run
	quiet, mended := now-r.Last, r.Changed || r.WithSite && !site.Run.Warns
	if !r.Warns {
		return quiet > witnessTime
	}
	return quiet > day || mended && quiet > max(minQuiet, 10*(r.Last-r.Since)/max(r.Votes, 1))
}
