//go:build linux

package hosts

import (
	"bytes"
	"cmp"
	"math/rand/v2"
	"sync/atomic"
	"time"

	"golang.org/x/sys/unix"
)

// Quality describes a line. Loss applies to each direction.
type Quality struct {
	RoundTrip   time.Duration
	Mbit        float64
	LossPercent float64
	Queue       time.Duration // a line drops the packets that would wait longer
}

// DefaultQueue is the Queue of a Quality that has none.
const DefaultQueue = 50 * time.Millisecond

// Line carries packets between two interfaces for as long as the process runs.
type Line struct{ quality atomic.Pointer[Quality] }

// NewLine joins two results of AddInterface.
func NewLine(a, b int, q Quality) *Line {
	l := &Line{}
	l.Set(q)
	go l.carry(a, b)
	go l.carry(b, a)
	return l
}

// Set changes the quality for the next packets.
func (l *Line) Set(q Quality) { l.quality.Store(&q) }

type packet struct {
	data    []byte
	arrival time.Time
}

func (l *Line) carry(from, to int) {
	onTheWay := make(chan packet, 1<<16)
	go deliver(onTheWay, to)
	var busyUntil time.Time
	for buf := make([]byte, 2048); ; {
		n, err := unix.Read(from, buf)
		q, now := l.quality.Load(), time.Now()
		queued := max(busyUntil.Sub(now), 0)
		if err == nil && queued <= cmp.Or(q.Queue, DefaultQueue) && rand.Float64()*100 >= q.LossPercent {
			busyUntil = now.Add(queued + time.Duration(float64(8*n)*float64(time.Microsecond)/q.Mbit))
			onTheWay <- packet{bytes.Clone(buf[:n]), busyUntil.Add(q.RoundTrip / 2)}
		}
	}
}

func deliver(packets <-chan packet, to int) {
	for p := range packets {
		for time.Now().Before(p.arrival) {
			wait := unix.NsecToTimespec(int64(time.Until(p.arrival)))
			_ = unix.Nanosleep(&wait, nil) // more exact than Go's timers
		}
		_, _ = unix.Write(to, p.data) // a failure is a lost packet
	}
}
