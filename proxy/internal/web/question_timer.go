package web

import (
	"time"

	"github.com/edgeproxy/edgeproxy/proxy/internal/failure"
	"github.com/edgeproxy/edgeproxy/proxy/internal/search"
)

// questionTimer ends a question of the POP that takes too long. The wait for a sleeping backend does not count.
type questionTimer struct {
	*time.Timer
	deadline time.Time
}

func (x *outbound) startQuestionTimer(limit time.Duration) {
	x.questionTimer = &questionTimer{Timer: time.AfterFunc(limit, func() { x.cancel(failure.Silent) }), deadline: time.Now().Add(limit)}
}

// awaitSlot waits in the queue. It stops a questionTimer meanwhile, because a backend can fall asleep during the wait.
// A wait without a sleeping backend still ends at the timer's deadline, because backendWait applies that.
func (x *outbound) awaitSlot(step search.Step) search.Step {
	timer, began := x.questionTimer, time.Now()
	if timer == nil {
		return x.server.queues.Await(x.ctx, &x.search, &x.goal, step)
	}
	timer.Stop()
	step = x.server.queues.Await(x.ctx, &x.search, &x.goal, step)
	if x.search.HasMetSleeper() {
		timer.deadline = timer.deadline.Add(time.Since(began))
	}
	if left := time.Until(timer.deadline); left > 0 {
		timer.Reset(left)
	} else {
		x.cancel(failure.Silent)
	}
	return step
}
