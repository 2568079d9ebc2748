package mux

import (
	"context"
	"testing"
	"testing/synctest"
	"time"
)

func TestPingsFindASilentLinkAndItsSuccessor(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const roundTrip = 100 * time.Millisecond
		l := newLine(t, roundTrip, 1<<30)
		near, _ := l.streams(t)
		conn := &clientConn{stream: near}
		ping := func(limit time.Duration) error {
			ctx, cancel := context.WithTimeout(t.Context(), limit)
			defer cancel()
			return l.near.Ping(ctx, "far")
		}
		if err := ping(2 * roundTrip); err != nil || conn.Unanswered() != 0 {
			t.Fatalf("a working link: %v, and unanswered for %v", err, conn.Unanswered())
		}
		l.forget()
		conn.Ping()
		time.Sleep(time.Second)
		if err := ping(time.Second); err == nil || conn.Unanswered() != 2*time.Second {
			t.Fatalf("a silent link: %v, and unanswered for %v", err, conn.Unanswered())
		}
		if err := ping(time.Second); err != nil || l.near.LinkID("far") == conn.LinkID() {
			t.Errorf("no new link answers: %v", err)
		}
	})
}
