package draining

import (
	"encoding/json"
	"net"
	"time"

	"github.com/edgeproxy/edgeproxy/internal/system/memtune"
)

const (
	reportInterval   = 250 * time.Millisecond
	countsPerMessage = 200 // so that a message is small enough for one datagram
)

// message contains the connection counts of some backends. Its JSON is read and written by processes of
// different versions.
type message struct {
	First  bool             `json:"first,omitempty"` // first message of a complete list
	Last   bool             `json:"last,omitempty"`
	Over   bool             `json:"over,omitempty"` // the process has no connections any more and ends
	Counts map[string]int64 `json:"counts,omitempty"`
	Memory int64            `json:"memory,omitempty"` // bytes of the process, in the last message of a list
}

// Report reports to the newer processes how many connections to each backend are still open in this
// process. It returns when connections returns false for open, which means that there are none.
func Report(conn net.Conn, connections func() (counts map[string]int64, open bool)) {
	for {
		counts, open := connections()
		sendCounts(conn, counts, !open)
		if !open {
			return
		}
		<-time.After(reportInterval)
	}
}

// sendCounts sends a complete list. It ignores errors: they mean that no process reads
// the counts, so no process needs them.
func sendCounts(conn net.Conn, counts map[string]int64, over bool) {
	_ = conn.SetWriteDeadline(time.Now().Add(reportInterval))
	m := message{First: true, Counts: map[string]int64{}}
	send := func() {
		body, _ := json.Marshal(m) // cannot fail: strings and numbers only
		_, _ = conn.Write(body)
		m = message{Counts: map[string]int64{}}
	}
	for id, n := range counts {
		if m.Counts[id] = n; len(m.Counts) == countsPerMessage {
			send()
		}
	}
	m.Last, m.Over, m.Memory = true, over, memtune.Held()
	send()
}
