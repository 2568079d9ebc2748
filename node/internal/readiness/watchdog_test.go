package readiness_test

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/edgeproxy/edgeproxy/internal/loops"
	"github.com/edgeproxy/edgeproxy/node/internal/readiness"
	"github.com/rs/zerolog"
)

// stuckPOP has a data layer that is stuck and cannot be replaced.
type stuckPOP struct {
	writeTime           time.Duration
	replaceTime         time.Duration
	accept              uint64 // odd: it is stuck too
	notified, replacing atomic.Bool
}

func (p *stuckPOP) DataLayer() readiness.DataLayer { return p }
func (p *stuckPOP) AcceptProgress() uint64         { return p.accept }
func (p *stuckPOP) TestDisk()                      { time.Sleep(p.writeTime) }
func (p *stuckPOP) NotifyAlive()                   { p.notified.Store(true) }
func (p *stuckPOP) Replaced() bool                 { return false }

func (p *stuckPOP) Loops() []*loops.ProgressWatch {
	return []*loops.ProgressWatch{{Name: "database", At: func() uint64 { return 1 }}}
}

func (p *stuckPOP) Replace(context.Context) error {
	time.Sleep(p.replaceTime)
	p.replacing.Store(true)
	return errors.New("the database is locked")
}

func TestOnlyAHungDiskPreventsARestart(t *testing.T) {
	for name, c := range map[string]struct {
		pop                 *stuckPOP
		notified, replacing bool
	}{
		"deadlock":                 {&stuckPOP{}, false, true},
		"deadlock and a slow disk": {&stuckPOP{writeTime: 3 * time.Second}, false, true},
		"hung disk":                {&stuckPOP{writeTime: time.Hour}, true, false},
		"disk that crawls":         {&stuckPOP{writeTime: 15 * time.Second}, true, false},
		"hung disk and no accept":  {&stuckPOP{writeTime: time.Hour, accept: 1}, false, false},
	} {
		synctest.Test(t, func(t *testing.T) {
			ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
			defer cancel()
			time.AfterFunc(time.Minute, func() { c.pop.notified.Store(false) })
			readiness.NewWatchdog(readiness.DefaultWatchdogLimits, c.pop, zerolog.Nop()).Run(ctx)
			if notified, replacing := c.pop.notified.Load(), c.pop.replacing.Load(); notified != c.notified || replacing != c.replacing {
				t.Errorf("%s: notified is %v, and replacing %v", name, notified, replacing)
			}
			time.Sleep(c.pop.writeTime)
		})
	}
}

func TestRunWaitsForAReplacementUnlessThatHangs(t *testing.T) {
	for replaceTime, wantsEnded := range map[time.Duration]bool{5 * time.Second: true, time.Hour: false} {
		synctest.Test(t, func(t *testing.T) {
			pop := &stuckPOP{replaceTime: replaceTime}
			ctx, cancel := context.WithTimeout(t.Context(), 24*time.Second) // the replacement begins after 20 s
			defer cancel()
			readiness.NewWatchdog(readiness.DefaultWatchdogLimits, pop, zerolog.Nop()).Run(ctx)
			if hasEnded := pop.replacing.Load(); hasEnded != wantsEnded {
				t.Errorf("a replacement that takes %v has ended: %v", replaceTime, hasEnded)
			}
			time.Sleep(replaceTime)
		})
	}
}
