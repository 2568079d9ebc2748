package backlog

import (
	"net"
	"testing"
	"testing/synctest"
	"time"
)

// queuedApp is a listener that accepts when a test says so, and its gate.
type queuedApp struct {
	*Gate
	t      *testing.T
	ln     net.Listener
	queued []Turn
}

// withQueuedApp runs a test in virtual time. The app has responded once, and two more connections are in its queue.
func withQueuedApp(t *testing.T, test func(*testing.T, *queuedApp)) {
	ln, err := net.Listen("unix", t.TempDir()+"/s")
	must(t, err)
	defer ln.Close()
	synctest.Test(t, func(t *testing.T) {
		a := &queuedApp{Gate: new(Gates).Of(phpAt(ln.Addr().String())), t: t, ln: ln}
		for range 3 {
			a.dial()
		}
		if !a.serveNext() {
			t.Fatal("a connection is closed without evidence")
		}
		test(t, a)
		a.gates.Off.Store(true)
		time.Sleep(time.Second) // the trials end
	})
}

func (a *queuedApp) dial() {
	turn, err := a.Enter(a.t.Context(), nil)
	must(a.t, err)
	connect(a.t, "unix", a.ln.Addr().String())
	turn.Dialed(nil)
	a.queued = append(a.queued, turn)
}

// serveNext accepts and responds, and reports whether the connection is pooled.
func (a *queuedApp) serveNext() bool {
	conn, err := a.ln.Accept()
	must(a.t, err)
	conn.Close()
	a.queued[0].Responded()
	a.queued = a.queued[1:]
	return a.MayPool()
}

func TestOnlyAStarvedQueueEndsThePooling(t *testing.T) {
	for name, c := range map[string]struct {
		step     func(*queuedApp) // each 200 ms
		wantPool bool
	}{
		"idle":       {step: func(*queuedApp) {}},
		"busy":       {step: func(a *queuedApp) { a.Reused(); a.MayPool() }},
		"never idle": {step: func(a *queuedApp) { a.MayPool(); a.Reused() }},
		"stall":      {step: func(a *queuedApp) { a.Reused() }, wantPool: true},
		"moving":     {step: func(a *queuedApp) { a.serveNext(); a.dial() }, wantPool: true},
	} {
		t.Run(name, func(t *testing.T) {
			withQueuedApp(t, func(t *testing.T, a *queuedApp) {
				for range 8 {
					c.step(a)
					time.Sleep(200 * time.Millisecond)
				}
				if got := a.serveNext(); got != c.wantPool {
					t.Errorf("pooled while a queue stands: %t", got)
				}
				if !a.serveNext() {
					t.Error("not pooled although the queue is empty")
				}
			})
		})
	}
}

func TestEvidenceOutlastsAnIdleTime(t *testing.T) {
	withQueuedApp(t, func(t *testing.T, a *queuedApp) {
		time.Sleep(5 * time.Minute)
		if a.gates.prune(time.Now()); a.gates.Of(phpAt(a.ln.Addr().String())).MayPool() {
			t.Error("the evidence is lost")
		}
	})
}
