package proxy

import (
	"math"
	"sync/atomic"
	"time"

	"github.com/edgeproxy/edgeproxy/proxy/outcome"
	"github.com/edgeproxy/edgeproxy/proxy/route"
)

const (
	refusalTime      = 100 * time.Millisecond // in which a backend that has refused a client hangs up
	maxRefusal       = 1024                   // bytes of a refusal
	negotiationBytes = 2                      // bytes that PostgreSQL sends before it: one if the client asks for GSSAPI, and one for TLS
	maxFirstRefusal  = 128                    // bytes of a refusal to a client that speaks first; an HTTP response has more
	maxGoodbye       = 8                      // bytes with which a client answers a refusal in the greeting, such as QUIT
)

// onBackendData is called when the backend has sent something. in and out are the numbers of bytes
// that the client and the backend have sent until then.
func (c *connInfo) onBackendData(in, out int64) {
	c.followDialogue(in, out)
	switch {
	case !c.answered && in == 0:
		c.greeted = true
		c.countAnswer(outcome.Greeting)
	case !c.answered:
		c.countAnswer(outcome.FirstAnswer)
	case c.greeted && in > 0:
		c.greeted = false
		c.countAnswer(outcome.AfterGreeting)
	case c.uncounted && !c.greeted && !c.dialogue().MayBeRefused():
		c.uncounted = false
		c.counter().AddAt(outcome.Served, c.wait(in, out, 0))
	}
	if !c.answered {
		c.answered = true
		c.slot.Answered(true)
	}
}

// followDialogue counts the backend's first answers, and tells the app's counter how far the client has got.
func (c *connInfo) followDialogue(in, out int64) {
	outBefore := c.outAtAnswer
	isNewAnswer := outBefore == 0 || clip32(in) != c.inAtAnswer
	c.outAtAnswer = clip32(out)
	if !isNewAnswer || out > maxRefusal && c.answers >= outcome.MaxAnswers {
		return
	}
	atomic.StoreInt32(&c.inAtAnswer, clip32(in))
	if out <= negotiationBytes {
		return
	}
	answers := atomic.AddInt32(&c.answers, 1)
	if c.opening == 0 {
		c.opening = clip32(in)
	}
	if answers < outcome.MaxAnswers {
		c.answeredAfter = clip32(time.Since(c.pickedAt).Milliseconds())
	}
	if counter := c.counter(); counter != nil && answers > 1 && answers <= outcome.MaxAnswers {
		counter.Continued(c.dialogue(), outBefore)
	}
}

func (c *connInfo) dialogue() outcome.Dialogue {
	return outcome.Dialogue{Client: c.peer.Addr(), Backend: c.slot.Streak(), Opening: c.opening, Answers: c.answers, Bytes: c.outAtAnswer}
}

// wasTurnedAway reports whether the backend, which has ended the connection, has refused the client.
func (c *connInfo) wasTurnedAway(in, out int64, now time.Time) bool {
	if clip32(out) != c.outAtAnswer { // the last bytes came together with the end
		c.followDialogue(in, out)
	}
	isShort := c.answers > 0 && c.answers < outcome.MaxAnswers && out <= maxRefusal
	if !isShort || now.Sub(c.pickedAt)-time.Duration(c.answeredAfter)*time.Millisecond >= route.EarlyEnd {
		return false
	}
	d, unanswered := c.dialogue(), clip32(in)-c.inAtAnswer
	switch {
	case d.Opening == 0 && unanswered > maxGoodbye: // its first message has crossed the refusal
		d.Opening = unanswered
	case d.Opening > 0 && unanswered > 0: // it has said goodbye
		return false
	case d.Opening > 0 && d.Answers == 1 && out > maxFirstRefusal:
		return false
	}
	return c.counter().TurnsAway(d)
}

// mayBeRefused reports whether the client, which has just hung up, may have done so because
// the backend refused it. in and out are the bytes that it sent and got. The relay then keeps
// the client's end from the backend for up to refusalTime, and calls recordRefusal.
func (c *connInfo) mayBeRefused(in, out int64, now time.Time) bool {
	c.checkingRefusal = out <= maxRefusal && c.onlyRefused(in, out) && now.Sub(c.pickedAt) < route.EarlyEnd && c.slot.MayRefuse(now)
	return c.checkingRefusal
}

// onlyRefused reports whether the backend sent one answer and the client nothing after it. A client
// that sends more was not refused, even if it is only a goodbye as database clients send it.
func (c *connInfo) onlyRefused(in, out int64) bool {
	return out > 0 && atomic.LoadInt32(&c.answers) <= 1 && clip32(in) == atomic.LoadInt32(&c.inAtAnswer)
}

func clip32(n int64) int32 { return int32(min(n, math.MaxInt32)) }

// recordRefusal records whether the backend refused the client, and tells the router.
func (c *connInfo) recordRefusal(refused bool, now time.Time) {
	c.checkingRefusal = false
	if c.refused = refused; refused {
		c.slot.Refused()
	} else {
		c.slot.Trust(now)
	}
}

// reportAge tells the router once that the connection has reached the age route.EarlyEnd.
func (c *connInfo) reportAge(now time.Time) {
	if c.ageReported || c.connectTime == 0 || now.Sub(c.pickedAt) < route.EarlyEnd {
		return
	}
	c.ageReported = true
	if c.server.router.Lasts(c.slot, c.pickedAt) {
		c.server.log.Info().Str("backend", c.backendID).Msg("backend gets its full share of clients again: it no longer closes connections early")
	}
}

// reportEnd tells the router how the connection ended, if it ended early.
func (c *connInfo) reportEnd(byBackend bool, now time.Time) {
	if c.reportAge(now); c.ageReported || c.connectTime == 0 {
		return
	}
	if c.server.router.EndsEarly(c.slot, c.pickedAt, byBackend, now) {
		c.server.log.Warn().Str("backend", c.backendID).Msg("backend closes connections within a second (state: hangs up early); it gets 90% fewer clients until this stops")
	}
}
