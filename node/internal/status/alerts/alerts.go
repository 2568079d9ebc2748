// Package alerts sends a message to a team's receivers when an outage begins and when it ends.
//
//	a := alerts.New(cfg, exchange, log)
//	a.SetRows(alertRows, urlRows) // after each change
//	go a.Run(ctx, tracker)
//
// Every POP turns the list of warnings into findings (findings.go). Package schedule decides when this POP sends.
// Before and after a message (message.go, send.go), it exchanges its ledger with the other POPs. None of this needs
// the disk (store.go). A URL is stored only encrypted, once for each POP (urls.go), and no error repeats it.
package alerts

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"time"

	"al.essio.dev/pkg/shellescape"
	"github.com/edgeproxy/edgeproxy/api"
	"github.com/edgeproxy/edgeproxy/gossip/poplist"
	"github.com/edgeproxy/edgeproxy/gossip/questions"
	"github.com/edgeproxy/edgeproxy/internal/loops"
	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/node/internal/datalayer"
	"github.com/edgeproxy/edgeproxy/node/internal/status/alerts/schedule"
	"github.com/edgeproxy/edgeproxy/node/internal/status/warnings"
	"github.com/rs/zerolog"
)

// maxLookPause is the longest pause after a slow look at the warnings.
const maxLookPause = 10 * time.Second

// Config has the parts of a POP that alerts need.
type Config struct {
	Self     string // name of this POP
	File     string // for the ledger
	DB       *datalayer.Database
	Guard    Guard
	Snapshot func() *mesh.Snapshot
	Now      func() time.Time // mesh time
}

// Guard knows the addresses to which a POP must not connect.
type Guard interface {
	// Danger returns the kind of such an address, or "".
	Danger(netip.Addr) string
}

// Warnings has the warnings of the whole mesh.
type Warnings interface {
	List() (list, adviceOnly []api.Warning)
}

// Alerts manages the receivers, and sends them their messages. It is safe for concurrent use.
type Alerts struct {
	cfg         Config
	log         zerolog.Logger
	askLedger   questions.Ask[schedule.Ledger, schedule.Ledger]
	rowsChanged chan struct{} // wakes Run
	mustStore   chan struct{} // wakes store

	mu       sync.Mutex
	rows     rows
	schedule schedule.Schedule
	failures map[string]error // the last one of each receiver, by ID
}

// New returns alerts without receivers.
func New(cfg Config, x *questions.Exchange, log zerolog.Logger) *Alerts {
	a := &Alerts{cfg: cfg, log: log, failures: map[string]error{}, rowsChanged: make(chan struct{}, 1), mustStore: make(chan struct{}, 1)}
	a.askLedger = questions.Add(x, "alerts", "alerts", func(_ context.Context, _ string, l schedule.Ledger) (schedule.Ledger, error) {
		a.merge(l)
		return a.ledger(), nil
	})
	return a
}

// Run sends messages until ctx ends. It sleeps while there is no receiver.
func (a *Alerts) Run(ctx context.Context, source Warnings) {
	defer a.startStore(ctx)()
	for {
		select {
		case <-ctx.Done():
			return
		case <-a.rowsChanged:
			a.watch(ctx, source)
		}
	}
}

// watch looks at the warnings, within a loops.Budget, until ctx ends or no receiver is left.
func (a *Alerts) watch(ctx context.Context, source Warnings) {
	var tasks sync.WaitGroup
	defer tasks.Wait()
	budget, last, pause := loops.BackgroundBudget(maxLookPause), time.Now(), time.Duration(0)
	for len(a.currentRows().receivers) > 0 && loops.Sleep(ctx, loops.UntilTick(schedule.Interval)+pause) {
		began := time.Now()
		list, _ := source.List()
		for _, task := range a.observe(list, began.Sub(last)) {
			tasks.Go(func() { a.do(ctx, task) })
		}
		last, pause = began, budget.Spend(began, time.Now())
	}
}

func (a *Alerts) observe(list []api.Warning, elapsed time.Duration) []schedule.Task {
	v := schedule.View{Now: a.cfg.Now(), Elapsed: elapsed, Position: a.position(), Alone: a.isAlone(), Findings: map[string][]schedule.Finding{}}
	state := meshState{snap: a.cfg.Snapshot(), pops: a.cfg.DB.POPs(), now: v.Now}
	for id, r := range a.currentRows().receivers {
		v.Findings[id] = state.findings(list, r.Alert)
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.schedule.Observe(v)
}

// senders returns the other live POPs. The caller may change the result.
func (a *Alerts) senders() []poplist.POP {
	return slices.Clone(a.cfg.DB.POPs().Alive)
}

// position returns the number of senders whose turn comes before this POP's.
func (a *Alerts) position() int {
	return len(slices.DeleteFunc(a.senders(), func(p poplist.POP) bool { return p.Name > a.cfg.Self }))
}

// isAlone reports whether this POP expects other POPs and hears none. The membership alone can take minutes to
// give up all POPs of a large mesh.
func (a *Alerts) isAlone() bool {
	pops := a.cfg.DB.POPs()
	isHeard := func(p poplist.POP) bool {
		at, known := a.cfg.DB.Replication().LastHeard(p.Name)
		return !known || time.Since(at) < warnings.ReportsOverdue
	}
	return len(pops.Peers)+len(pops.Missing) > 0 && !slices.ContainsFunc(pops.Alive, isHeard)
}

func (a *Alerts) do(ctx context.Context, task schedule.Task) {
	if r, exists := a.currentRows().receivers[task.Receiver]; exists && task.Probe {
		a.probe(ctx, r)
	} else if exists {
		a.sendUntold(ctx, r)
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	a.schedule.Done(task.Receiver)
}

func (a *Alerts) probe(ctx context.Context, r receiver) {
	began := time.Now()
	to, err := a.url(r)
	if err == nil {
		err = connect(ctx, a.cfg.Guard, to)
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	if err != nil {
		a.failures[r.id()] = err
		a.schedule.Failed(r.id())
		return
	}
	a.schedule.Connected(r.id(), time.Since(began))
}

func (a *Alerts) sendUntold(ctx context.Context, r receiver) {
	a.exchangeLedgers(ctx)
	now := a.cfg.Now()
	a.mu.Lock()
	events := a.schedule.Untold(r.id(), now)
	a.mu.Unlock()
	if len(events) > 0 {
		_ = a.deliver(ctx, r, events) // Failures returns it
	}
}

// deliver sends one message, records the result, and tells the other POPs of a success.
func (a *Alerts) deliver(ctx context.Context, r receiver, events []schedule.Event) error {
	to, err := a.url(r)
	if err == nil {
		err = send(ctx, a.cfg.Guard, to, r.Format, newMessage(a.cfg.Self, a.isAlone(), events))
	}
	if err != nil && ctx.Err() != nil {
		return ctx.Err() // the receiver is not at fault
	}
	if a.record(r, events, err); err == nil {
		loops.Wake(a.mustStore)
		a.exchangeLedgers(ctx)
	}
	return err
}

func (a *Alerts) record(r receiver, events []schedule.Event, err error) {
	now := a.cfg.Now()
	a.mu.Lock()
	defer a.mu.Unlock()
	if err != nil {
		a.failures[r.id()] = err
		switch refusal, isRefusal := errors.AsType[statusError](err); {
		case !isRefusal:
			a.schedule.Failed(r.id())
		case refusal.status == http.StatusNotFound, refusal.status == http.StatusGone:
			a.schedule.Gone(r.id())
		default:
			a.schedule.Refused(r.id(), refusal.retryAfter)
		}
		return
	}
	a.schedule.Delivered(r.id(), events, now)
	level := zerolog.InfoLevel
	if r.Format == heartbeat {
		level = zerolog.DebugLevel
	}
	a.log.WithLevel(level).Str("alert", r.Name).Str("state", events[0].State).Str("topic", string(events[0].Topic)).
		Int("events", len(events)).Msg("alert delivered")
}

func (a *Alerts) exchangeLedgers(ctx context.Context) {
	answers, _ := a.askLedger(ctx, a.senders(), a.ledger())
	for _, l := range answers {
		a.merge(l)
	}
}

func (a *Alerts) ledger() schedule.Ledger {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.schedule.Ledger()
}

func (a *Alerts) merge(other schedule.Ledger) {
	now := a.cfg.Now()
	a.mu.Lock()
	defer a.mu.Unlock()
	a.schedule.Merge(other, now)
	loops.Wake(a.mustStore)
}

// Failures returns a warning for each receiver that fails, whose URL this POP lacks, or that would miss an outage.
func (a *Alerts) Failures() (all []api.Warning) {
	for _, r := range a.currentRows().receivers {
		if err := a.failure(r); err != nil {
			all = append(all, api.Warning{Subject: r.Name, Command: "edgeproxy alert test " + shellescape.Quote(r.Name),
				Text: fmt.Sprintf("the alert %s is not delivered: %v", r.Name, err)})
		}
		if err := checkApps(r.Alert.Apps, a.cfg.Snapshot()); err != nil {
			all = append(all, api.Warning{Subject: r.Name + " (apps)", Command: "edgeproxy alert list",
				Text: fmt.Sprintf("the alert %s can miss an outage: %s", r.Name, strings.TrimPrefix(err.Error(), "apps: "))})
		}
	}
	return all
}

func (a *Alerts) failure(r receiver) error {
	if a.cfg.DB.Replication() == nil {
		return errReadOnly
	}
	if a.ownCopy(r) == nil && time.Since(r.loaded) > shareTime {
		return errNoURL
	}
	if formats[r.Format] == nil {
		return errUnknownFormat
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	if !a.schedule.Fails(r.id()) {
		return nil
	}
	return a.failures[r.id()]
}
