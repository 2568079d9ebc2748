package draining

import (
	"encoding/json"
	"net"
	"time"

	"github.com/edgeproxy/edgeproxy/internal/occupancy"
	"github.com/edgeproxy/edgeproxy/internal/system/memtune"
)

const (
	reportInterval   = 250 * time.Millisecond
	countsPerMessage = 200 // so that a message is small enough for one datagram
)

// Count is what a process has open at one backend.
type Count struct {
	Slots   int64 // connections and requests
	Streams occupancy.Streams
}

// message contains the connection counts of some backends. Its JSON is read and written by processes of
// different versions.
type message struct {
	First  bool             `json:"first,omitempty"` // first message of a complete list
	Last   bool             `json:"last,omitempty"`
	Over   bool             `json:"over,omitempty"` // the process has no connections any more and ends
	Counts map[string]int64 `json:"counts,omitempty"`
	Memory int64            `json:"memory,omitempty"` // bytes of the process, in the last message of a list

	Streams map[string]occupancy.Streams `json:"streams,omitempty"` // of some backends in Counts; since 0.6
}

// Report reports to the newer processes how many connections to each backend are still open in this
// process. It returns when connections returns false for open, which means that there are none.
func Report(conn net.Conn, connections func() (counts map[string]Count, open bool)) {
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
func sendCounts(conn net.Conn, counts map[string]Count, over bool) {
	_ = conn.SetWriteDeadline(time.Now().Add(reportInterval))
	m := message{First: true, Counts: map[string]int64{}, Streams: map[string]occupancy.Streams{}}
	send := func() {
		body, _ := json.Marshal(m) // cannot fail: strings and numbers only
		_, _ = conn.Write(body)
		m = message{Counts: map[string]int64{}, Streams: map[string]occupancy.Streams{}}
	}
	for id, n := range counts {
		if !n.Streams.IsZero() {
			m.Streams[id] = n.Streams
		}
		if m.Counts[id] = n.Slots; len(m.Counts)+len(m.Streams) >= countsPerMessage {
			send()
		}
	}
	m.Last, m.Over, m.Memory = true, over, memtune.Held()
	send()
}
