package upgrade

import (
	"context"
	"encoding/json"
	"net"
	"slices"
	"time"

	"github.com/edgeproxy/edgeproxy/internal/loops"
	"github.com/edgeproxy/edgeproxy/proxy/route/affinity"
)

// From the handover on, the old process has no streams to the other POPs. If it bound an affinity key that it does not know,
// the key's clients could end at two backends. So it holds such a client, and asks the newest process for the binding.

const (
	// lookupKey is the key of Lost that has the JSON of an affinity.Answer. It is no backend's ID.
	lookupKey = "\nkeys"
	// keysPerLookup keeps a message and its answer within one datagram each, even with the longest names.
	keysPerLookup = 20
	// The old process asks about keysPerRound keys, and then pauses for lookupPause.
	keysPerRound = 500
	lookupPause  = 25 * time.Millisecond
	// lastNewsTime lets the latest bindings reach the streams before those close.
	lastNewsTime = 50 * time.Millisecond
)

// KeyLookup asks the newest process about affinity keys. The zero value asks nothing.
type KeyLookup struct {
	conn   net.Conn
	lookup *affinity.Lookup
}

// HoldUnknownKeys makes the clients of unknown keys wait for the successor. Call it before the streams close.
// A POP that is alone holds no client, because no other POP binds keys.
func (h *Handover) HoldUnknownKeys(table *affinity.Table) KeyLookup {
	if h.State.WasAlone {
		return KeyLookup{}
	}
	l := KeyLookup{h.Reports, table.BeginLookup(time.Now())}
	if table.Len() > 0 {
		time.Sleep(lastNewsTime)
	}
	return l
}

// Run asks about the keys of waiting clients until ctx ends. Call it when the successor serves.
func (l KeyLookup) Run(ctx context.Context) {
	if l.lookup == nil {
		return
	}
	for ctx.Err() == nil {
		if keys := l.lookup.Pending(keysPerRound, time.Now()); len(keys) > 0 {
			l.send(keys)
			loops.Sleep(ctx, lookupPause)
			continue
		}
		select {
		case <-ctx.Done():
		case <-l.lookup.Due():
		}
	}
}

func (l KeyLookup) send(keys []affinity.Key) {
	for some := range slices.Chunk(keys, keysPerLookup) {
		body, _ := json.Marshal(message{Lookup: some}) // cannot fail: strings and numbers only
		_ = l.conn.SetWriteDeadline(time.Now().Add(reportInterval))
		if _, err := l.conn.Write(body); err != nil {
			return // no process reads at the moment
		}
	}
}

// Receive applies an answer of the newest process, and reports whether it was one to Run.
func (l KeyLookup) Receive(answer Lost) bool {
	for _, text := range answer[lookupKey] {
		var a affinity.Answer
		if l.lookup != nil && json.Unmarshal([]byte(text), &a) == nil {
			l.lookup.Apply(a, time.Now())
		}
	}
	return answer[lookupKey] != nil
}

// KeyReadiness tells whether this process has the bindings of the other POPs.
type KeyReadiness interface {
	// Starting reports whether this process does not serve yet.
	Starting() bool
	// AwaitsSessions is that of route.KeySource. Its result counts only once this process serves.
	AwaitsSessions() bool
}

// UseKeys lets older processes look up affinity keys in table. Call it before Start.
func (p *DrainingProcesses) UseKeys(table *affinity.Table, readiness KeyReadiness) {
	p.keys, p.readiness = table, readiness
}

// answerLookup answers a message of KeyLookup.Run.
func (p *DrainingProcesses) answerLookup(conn net.Conn, keys []affinity.Key) {
	if p.readiness.Starting() {
		return // an answer would prolong the wait, and a start can take long
	}
	var a affinity.Answer
	if !p.readiness.AwaitsSessions() {
		a = p.keys.Answer(keys, time.Now())
	}
	body, _ := json.Marshal(a) // cannot fail: strings and numbers only
	sendAnswer(conn, Lost{lookupKey: {string(body)}})
}
