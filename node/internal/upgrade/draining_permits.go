package upgrade

import (
	"context"
	"encoding/json"
	"maps"
	"net"
	"slices"
	"time"

	"github.com/edgeproxy/edgeproxy/proxy/route/permits"
)

// An older process asks the newest one for the slots of backends with a hard limit, see package permits. Each list of its
// counts ends with an Ask, and this file answers those.

const (
	// permitsKey is the key of Lost that has the JSON of a permits.Answer. It is no backend's ID.
	permitsKey = "\npermits"
	// maxCountsWait limits the wait for the counts of older processes, which usually takes a millisecond.
	maxCountsWait = 500 * time.Millisecond
)

// GrantPermits begins to answer the older processes. Call it when the router knows how this POP shares the hard limits, just
// before this process accepts clients. Until then they keep their own shares, because this process may still fail.
// It returns when they have given those up, and their counts are here.
func (p *DrainingProcesses) GrantPermits(ctx context.Context) {
	p.mu.Lock()
	p.grants = true
	all := slices.Collect(maps.Values(p.conns))
	for conn, older := range p.conns {
		if older.unanswered > 0 {
			sendPermits(conn, permits.Answer{Seq: older.unanswered})
		}
	}
	p.mu.Unlock()
	ctx, cancel := context.WithTimeout(ctx, maxCountsWait)
	defer cancel()
	for _, older := range all {
		select {
		case <-older.counted:
		case <-ctx.Done():
		}
	}
}

// applyList applies a complete list of counts, and answers its Ask if it has one.
func (p *DrainingProcesses) applyList(conn net.Conn, older *process, counts map[string]DrainingCount, last message) {
	if last.Ask == nil { // the process keeps a share of its own
		p.setCounts(older, counts, last.Admits)
		older.markCounted()
		return
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	answer := p.grantLocked(older, counts, *last.Ask, last.Admits)
	p.setWaitingLocked(older, last.Waiting) // after the counts, which have the requests that have left a queue
	if p.grants {
		sendPermits(conn, answer)
	} else {
		older.unanswered = answer.Seq
	}
	if last.Ask.Ack > 0 {
		older.markCounted()
	}
}

// grantLocked replaces the counts of an older process, and adds the slots that it gets.
func (p *DrainingProcesses) grantLocked(older *process, counts map[string]DrainingCount, ask permits.Ask, admits bool) permits.Answer {
	if lacksLastGrant := ask.Ack < older.grantedIn; lacksLastGrant {
		return permits.Answer{Seq: ask.Seq}
	}
	addSlots(counts, ask.Unused)
	p.setCountsLocked(older, counts, admits)
	if !p.grants || ask.Ack == 0 {
		return permits.Answer{Seq: ask.Seq}
	}
	answer := p.router.GrantPermits(ask, time.Now())
	addSlots(older.counts, answer.Granted) // the router has counted them already
	if len(answer.Granted) > 0 {
		older.grantedIn = ask.Seq
	}
	return answer
}

func (p *DrainingProcesses) setWaitingLocked(older *process, waiting map[string]int64) {
	if len(waiting)+len(older.waiting) > 0 {
		p.router.Waitlist().ReplaceOlder(older.waiting, waiting)
	}
	older.waiting = waiting
}

func sendPermits(conn net.Conn, answer permits.Answer) {
	body, _ := json.Marshal(answer) // cannot fail: strings and numbers only
	sendAnswer(conn, Lost{permitsKey: {string(body)}})
}

func addSlots(counts map[string]DrainingCount, slots map[string]int64) {
	for id, n := range slots {
		count := counts[id]
		count.Slots += max(n, 0)
		counts[id] = count
	}
}

// permits returns the answer to an Ask. It returns false for other answers.
func (l Lost) permits() (answer permits.Answer, isPermits bool) {
	text := l[permitsKey]
	if len(text) != 1 {
		return answer, false
	}
	err := json.Unmarshal([]byte(text[0]), &answer)
	return answer, err == nil
}
