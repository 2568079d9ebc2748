package backlog

import (
	"context"
	"time"
)

// Turn is the permission for one dial. The methods of the zero value do nothing.
type Turn struct {
	Waited time.Duration // also set if Enter fails

	gate       *Gate
	admittedAt time.Time
	number     int  // see Pacer.NextNumber
	inTurn     bool // it has waited, and was admitted as the oldest
}

func (t *Turn) update(change func(*Gate)) {
	if t.gate != nil {
		t.gate.mu.Lock()
		defer t.gate.mu.Unlock()
		change(t.gate)
	}
}

// Dialed records the result of the dial.
func (t *Turn) Dialed(err error) {
	t.update(func(g *Gate) { g.rule.Dialed(err == nil) })
}

// Responded records that the response has begun.
func (t *Turn) Responded() {
	t.update(func(g *Gate) { g.rule.Responded(t.number, t.admittedAt, time.Now()) })
}

// Left records that the client has left while the app had its request.
func (t *Turn) Left() {
	t.update(func(g *Gate) {
		if t.inTurn {
			g.order.AddWaste(time.Now())
		} else {
			g.rule.LeftOutOfTurn(t.admittedAt, time.Now())
		}
		if t.inTurn || g.rule.IsHung() {
			g.rule.AddLost()
		}
	})
}

type waitKey struct{}

// WithWait returns a context by which a caller learns the wait at a gate behind an http.RoundTripper.
func WithWait(ctx context.Context, waited *time.Duration) context.Context {
	return context.WithValue(ctx, waitKey{}, waited)
}

// ReportWait passes Waited to the caller of WithWait, if ctx has one.
func (t *Turn) ReportWait(ctx context.Context) {
	if waited, ok := ctx.Value(waitKey{}).(*time.Duration); ok {
		*waited = t.Waited
	}
}
