package anycast

import (
	"context"
	"sync/atomic"
	"time"

	"github.com/edgeproxy/edgeproxy/geo/steering"
	"github.com/edgeproxy/edgeproxy/internal/loops"
	"github.com/rs/zerolog"
)

// An Announcer announces a POP's anycast addresses while clients should come to it.
//
//	a := anycast.NewAnnouncer(cfg, addresses, pop, mesh, log)
//	a.Run(ctx)
//
// Package steering decides whether to announce. LocalRoutes announces the addresses; they expire if
// they are not renewed, as after a crash.

const (
	checkInterval = 250 * time.Millisecond // between two checks of the state of the POP
	renewInterval = time.Second            // of the announced addresses
)

// Config configures an Announcer.
type Config struct {
	Self     string           // name of this POP
	Upgraded bool             // this process has taken the POP over, so the addresses may be announced already
	Now      func() time.Time // returns mesh time
}

// Addresses are implemented by anycast.LocalRoutes.
type Addresses interface {
	// Announce announces the addresses for some seconds, or renews them.
	Announce() error
	Withdraw() error
	Announced() bool
}

// POP is the POP that has the addresses.
type POP interface {
	State() steering.State
	// ServesApp reports whether this POP reaches a backend of any app that gets clients. It reads all backends.
	ServesApp(now time.Time) bool
	// Retired reports whether a new process has taken the POP over. The new process continues to
	// announce.
	Retired() bool
	// InMaintenance reports whether an operator has taken another POP out of service.
	InMaintenance(pop string) bool
	// Dead returns the names of the POPs whose silence is no sign that this POP is cut off.
	Dead() map[string]bool
}

// Announcer announces the addresses of a POP. A nil Announcer is for a POP without anycast addresses.
type Announcer struct {
	cfg       Config
	addrs     Addresses
	pop       POP
	mesh      Mesh
	log       zerolog.Logger
	announced atomic.Bool
}

// NewAnnouncer returns an announcer that does nothing until Run is called.
func NewAnnouncer(cfg Config, addrs Addresses, pop POP, m Mesh, log zerolog.Logger) *Announcer {
	return &Announcer{cfg: cfg, addrs: addrs, pop: pop, mesh: m, log: log.With().Str("component", "anycast").Logger()}
}

// Announced reports whether the addresses are announced.
func (a *Announcer) Announced() bool { return a != nil && a.announced.Load() }

// Renew renews the addresses for some seconds if they are announced. It is for a process that still
// serves after Run has ended, until the next process announces them.
func (a *Announcer) Renew() {
	if a.Announced() {
		_ = a.addrs.Announce() // the next process reports the error
	}
}

// Run announces the addresses while clients should come to this POP, until ctx ends.
func (a *Announcer) Run(ctx context.Context) {
	if a == nil {
		return
	}
	decision := steering.Announcement{Announced: a.cfg.Upgraded && a.addrs.Announced()}
	every := loops.NewTicker(checkInterval)
	defer every.Stop()
	var renewed, looked time.Time
	serves, warned, failed := false, false, false
	for {
		now, before := time.Now(), decision.Announced
		if now.Sub(looked) >= renewInterval {
			serves, looked = a.pop.ServesApp(now), now
		}
		blocked := decision.Update(a.situation(serves), now)
		if blocked && !warned {
			a.log.Error().Msg("this POP cannot serve clients, but keeps announcing the anycast address because too few other POPs announce it")
		}
		warned = blocked
		if renew := decision.Announced && now.Sub(renewed) >= renewInterval; renew || !decision.Announced && (before || renewed.IsZero()) {
			change := a.addrs.Withdraw
			if renew {
				change = a.addrs.Announce
			}
			err := change()
			if err != nil && !failed {
				a.log.Error().Err(err).Msg("cannot update this POP's announcement of the anycast address")
			}
			renewed, failed = now, err != nil
		}
		if decision.Announced != before {
			a.log.Info().Bool("announced", decision.Announced).Msg("anycast announcement changed")
		}
		a.announced.Store(decision.Announced && !failed)
		a.updateTag(decision.Faulty)
		select {
		case <-ctx.Done():
			if decision.Announced && !a.pop.Retired() {
				_ = a.addrs.Withdraw() // if that fails, the address expires
			}
			return
		case <-every.C:
		}
	}
}
