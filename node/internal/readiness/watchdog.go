package readiness

import (
	"context"
	"strings"
	"sync/atomic"
	"time"

	"github.com/edgeproxy/edgeproxy/internal/loops"
	"github.com/rs/zerolog"
)

// A Watchdog checks the progress of the loops that keep a POP's snapshot current and accept
// connections. While all of them do, it notifies systemd (Type=notify, WatchdogSec=).
//
//	w := readiness.NewWatchdog(readiness.DefaultWatchdogLimits, pop, log)
//	go w.Run(ctx)
//	names := w.Stuck() // "" if all is well
//
// It replaces a data layer that is stuck. If that fails, or if the accept loop is stuck, the POP serves
// with what it has, and the supervisor decides what to do. If the disk hangs, it only waits and keeps notifying:
// a new data layer or process would hang too, and this one still serves.

// WatchdogLimits define when a loop is stuck. A single step can take 5 s at most, which is the wait for a lock
// of the database. StuckAfter must allow for that.
type WatchdogLimits struct {
	Interval    time.Duration // between two checks
	StuckAfter  int           // checks without progress
	StopTimeout time.Duration // that a stuck data layer gets to stop
}

// DefaultWatchdogLimits are those of a POP that serves clients.
var DefaultWatchdogLimits = WatchdogLimits{Interval: time.Second, StuckAfter: 20, StopTimeout: 5 * time.Second}

// WatchedPOP is the POP that is watched.
type WatchedPOP interface {
	// DataLayer returns the current data layer.
	DataLayer() DataLayer
	// AcceptProgress returns the progress of the accept loop in the form of loops.Progress.At.
	AcceptProgress() uint64
	// TestDisk writes to the disk of the database. It returns when that has succeeded or failed.
	TestDisk()
	// NotifyAlive tells the supervisor that the POP needs no restart.
	NotifyAlive()
}

// DataLayer is the part of a POP that can be replaced while the POP serves. Values are compared with ==.
type DataLayer interface {
	// Loops returns the loops that must make progress.
	Loops() []*loops.ProgressWatch
	// Replaced reports whether it was stopped to be replaced.
	Replaced() bool
	// Replace replaces it by a new data layer. It can block if the disk is stuck.
	Replace(ctx context.Context) error
}

// Watchdog watches one POP.
type Watchdog struct {
	limits WatchdogLimits
	pop    WatchedPOP
	log    zerolog.Logger
	stuck  atomic.Pointer[string]

	// Used by Run only.
	accept    loops.ProgressWatch
	disk      diskTest
	watched   DataLayer
	loops     []*loops.ProgressWatch // loops of the watched data layer
	replacing chan error             // result of the replacement that is running, or nil
	retryIn   int                    // checks until the next try to replace
}

// NewWatchdog returns a watchdog that checks nothing until Run is called.
func NewWatchdog(limits WatchdogLimits, pop WatchedPOP, log zerolog.Logger) *Watchdog {
	w := &Watchdog{limits: limits, pop: pop, log: log, accept: loops.ProgressWatch{Name: "accept", At: pop.AcceptProgress}}
	w.stuck.Store(new(""))
	return w
}

// Stuck returns the names of the loops that are stuck, or "". It is safe for concurrent use.
func (w *Watchdog) Stuck() string { return *w.stuck.Load() }

// Run checks the loops until ctx ends. It then waits for a replacement that is under way, unless that hangs.
func (w *Watchdog) Run(ctx context.Context) {
	ticker := loops.NewTicker(w.limits.Interval)
	defer ticker.Stop()
	for {
		select {
		case <-ctx.Done():
			w.awaitReplacement()
			return
		case err := <-w.replacing:
			w.onReplaced(err)
		case <-ticker.C:
			w.check(ctx)
		}
	}
}

// awaitReplacement keeps a replacement from closing or opening the database while the POP closes it.
func (w *Watchdog) awaitReplacement() {
	if w.replacing == nil {
		return
	}
	select {
	case <-w.replacing: // an error is expected, because its context has ended
	case <-time.After(2 * w.limits.StopTimeout): // the old data layer can take half of that
	}
}

// stuckInDataLayer returns the names of the data layer's loops that are stuck.
func (w *Watchdog) stuckInDataLayer() (stuck []string) {
	if current := w.pop.DataLayer(); current != w.watched {
		w.watched, w.loops = current, current.Loops()
	}
	for _, l := range w.loops {
		if l.Look() >= w.limits.StuckAfter {
			stuck = append(stuck, l.Name)
		}
	}
	if w.watched.Replaced() { // its loops have nothing to do any more, and there is no new data layer
		stuck = append(stuck, "restart")
	}
	return stuck
}

func (w *Watchdog) check(ctx context.Context) {
	stuck, disk := w.stuckInDataLayer(), diskUnknown
	if len(stuck) > 0 {
		disk = w.disk.check(w.pop.TestDisk)
	} else {
		w.disk = diskTest{} // its result would be stale
	}
	if w.accept.Look() >= w.limits.StuckAfter {
		stuck = append(stuck, w.accept.Name)
	} else if len(stuck) == 0 || disk == diskHangs {
		w.pop.NotifyAlive()
	}
	text := strings.Join(stuck, ", ")
	if disk == diskHangs {
		text += " (the disk hangs)"
	}
	if before := w.stuck.Swap(&text); text != "" && text != *before {
		w.log.Error().Str("loops", text).Msg("watchdog: no progress, a part of the POP is stuck")
	}
	w.retryIn--
	if disk == diskResponds && w.replacing == nil && w.retryIn <= 0 {
		// This can block, too, if the disk is stuck. The watchdog must keep checking.
		done, old := make(chan error, 1), w.watched
		w.replacing = done
		go func() { done <- old.Replace(ctx) }()
	}
}

func (w *Watchdog) onReplaced(err error) {
	w.replacing, w.retryIn = nil, w.limits.StuckAfter
	if err != nil {
		w.log.Error().Err(err).Msg("watchdog: cannot restart the stuck part of the POP, retrying; serving with the last snapshot of the rows")
		return
	}
	w.log.Warn().Msg("watchdog: the stuck part of the POP has been restarted")
}
