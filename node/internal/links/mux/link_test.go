package mux

import (
	"context"
	"errors"
	"io"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/edgeproxy/edgeproxy/proxy/dialer"
)

const roundTrip = 100 * time.Millisecond

// TestSmallWritesPassDownloads checks in both directions that downloads move to connections of their
// own, which close again, and that a small write beside them takes only the delay of the line.
func TestSmallWritesPassDownloads(t *testing.T) {
	for _, upload := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			l := newLine(t, roundTrip, 200<<10)
			l.near.KeepOpen([]string{"far"})
			ends := func() (from, to *stream) {
				if to, from = l.streams(t); upload {
					return to, from
				}
				return from, to
			}
			var downloads sync.WaitGroup
			for range 8 {
				from, to := ends()
				downloads.Go(func() { transfer(t, from, to, 2<<20) })
			}
			from, to := ends()
			time.Sleep(time.Second)
			began := time.Now()
			if transfer(t, from, to, 100); time.Since(began) > roundTrip*6/10 {
				t.Errorf("a small write took %s", time.Since(began))
			}
			downloads.Wait()
			if _, open := l.count(); open != 1+maxBulkConns {
				t.Errorf("%d connections beside the downloads", open)
			}
			time.Sleep(bulkIdleTimeout + time.Second)
			if _, open := l.count(); open != 1 {
				t.Errorf("%d connections stay", open)
			}
			transfer(t, from, to, 100<<10)
		})
	}
}

func TestIdleStreamsReturnTheirWindows(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := newLine(t, roundTrip, 100<<20)
		near, far := l.streams(t)
		for range 2 {
			began := time.Now()
			if transfer(t, far, near, 20<<20); time.Since(began) > time.Second || l.near.memory.windows.Load() < 4<<20 {
				t.Errorf("20 MB took %s with a window of %d", time.Since(began), l.near.memory.windows.Load())
			}
			time.Sleep(3 * time.Second)
			if n := l.near.memory.windows.Load(); n != 0 {
				t.Errorf("an idle stream keeps %d bytes of window", n)
			}
		}
		near.close()
		far.close()
		l.near.Close()
		time.Sleep(time.Second)
		if near, far := l.near.memory.used.Load(), l.far.memory.used.Load(); near != 0 || far != 0 {
			t.Errorf("%d and %d bytes stay counted", near, far)
		}
	})
}

// TestLinkFromBehindFirewall checks that the POP that cannot dial gets a working link again after each
// fault.
func TestLinkFromBehindFirewall(t *testing.T) {
	for name, fault := range map[string]func(*line){
		"none":                   func(*line) { time.Sleep(time.Hour) },
		"the firewall forgets":   func(l *line) { l.forget(); time.Sleep(5 * time.Second) },
		"the path changes":       func(l *line) { l.near.Renew("far"); l.far.Renew("near") },
		"stream numbers run out": func(l *line) { setNextID(l.far, lastStreamID-3) },
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				l := newLine(t, roundTrip, 1<<20)
				l.near.KeepOpen([]string{"far"})
				time.Sleep(time.Second)
				fault(l)
				for i := range 5 {
					if !reaches(l.far, "near") {
						t.Errorf("client %d failed", i)
					}
				}
				time.Sleep(2 * idleTimeout)
				if dialled, open := l.count(); open != 1 || (dialled == 1) != (name == "none") || dialled > 2 {
					t.Errorf("%d connections were dialled, %d are open", dialled, open)
				}
			})
		})
	}
}

// TestFirstClientWaitsForPeersLink checks the moment after a start at which this side's dial fails, and the
// link from behind the firewall is on its way.
func TestFirstClientWaitsForPeersLink(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := newLine(t, roundTrip, 1<<20)
		l.far.KeepOpen(nil)
		time.AfterFunc(time.Second, func() { l.near.KeepOpen([]string{"far"}) })
		if !reaches(l.far, "near") {
			t.Error("the client failed")
		}
	})
}

func setNextID(t *Mux, id uint32) {
	l := t.allLinks()[0]
	l.mu.Lock()
	defer l.mu.Unlock()
	l.nextID = id
}

func TestClientMovesFromDeadLink(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := newLine(t, roundTrip, 1<<20)
		open, _ := l.streams(t)
		l.forget()
		began := time.Now()
		time.Sleep(time.Second)
		if !reaches(l.near, "far") {
			t.Error("the first client after the fault failed")
		}
		if _, err := open.Read(make([]byte, 1)); !errors.Is(err, dialer.ErrLinkEnded) || time.Since(began) < deadTimeout {
			t.Errorf("an open connection ended after %s with %v", time.Since(began), err)
		}
	})
}

func TestUnusedLinkCloses(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := newLine(t, roundTrip, 1<<20)
		reaches(l.near, "far")
		time.Sleep(idleTimeout + 3*time.Second)
		if dialled, open := l.count(); dialled != 1 || open != 0 {
			t.Errorf("%d connections were dialled, %d are open", dialled, open)
		}
	})
}

// TestEarlyDataWaitsWhileItsLinkLives: the link gives no answer, and ends after deadTimeout.
func TestEarlyDataWaitsWhileItsLinkLives(t *testing.T) {
	for patience, want := range map[time.Duration]time.Duration{0: 3 * time.Second, 10 * time.Second: 10 * time.Second, time.Hour: deadTimeout} {
		synctest.Test(t, func(t *testing.T) {
			l := newLine(t, roundTrip, 1<<20)
			l.streams(t)
			l.forget()
			ctx, cancel := context.WithTimeout(t.Context(), 2*time.Second)
			defer cancel()
			began, post := time.Now(), func(_ context.Context, w io.Writer) { _, _ = io.WriteString(w, "POST") }
			_, err := l.near.DialEarly(ctx, "far", "x", dialer.Early{More: post, AnswerBy: began.Add(patience)})
			if took := time.Since(began); !errors.As(err, new(unansweredError)) || took < want || took > want+2*time.Second {
				t.Errorf("with a patience of %s: after %s, %v", patience, took, err)
			}
		})
	}
}

// TestEarlyDataOnDeadLink checks that only data that is safe to repeat goes to a new link.
func TestEarlyDataOnDeadLink(t *testing.T) {
	for _, unsafe := range []string{"", "POST"} {
		synctest.Test(t, func(t *testing.T) {
			l := newLine(t, roundTrip, 1<<20)
			l.streams(t)
			l.forget()
			ctx, cancel := context.WithTimeout(t.Context(), 2*time.Second)
			defer cancel()
			calls := 0
			_, err := l.near.DialEarly(ctx, "far", "x", dialer.Early{First: []byte("hello"), More: func(_ context.Context, w io.Writer) {
				calls++
				_, _ = io.WriteString(w, unsafe)
			}})
			if _, unanswered := errors.AsType[unansweredError](err); unanswered != (unsafe != "") || (calls == 1) != unanswered {
				t.Errorf("with %q: %d attempts, %v", unsafe, calls, err)
			}
		})
	}
}
