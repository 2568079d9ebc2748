package failures

import (
	"context"
	"encoding/gob"
	"fmt"
	"math/rand/v2"
	"os"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/edgeproxy/edgeproxy/api"
	"github.com/edgeproxy/edgeproxy/gossip/poplist"
	"github.com/edgeproxy/edgeproxy/gossip/questions"
	"github.com/edgeproxy/edgeproxy/health/monitor"
	"github.com/edgeproxy/edgeproxy/internal/disk"
	"github.com/edgeproxy/edgeproxy/internal/loops"
	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/proxy/outcome"
)

const (
	keepInterval = 4 * time.Second
	saveRounds   = 15          // of keepInterval
	saveTimeout  = time.Second // so that a disk that hangs does not hold up a stop
)

// Keeper looks after the past with which visitors are compared. It saves it, completes it from other POPs, and
// resets it for an operator. It saves and resets the records of the prober too. It is safe for concurrent use.
type Keeper struct {
	*Monitor
	prober    *monitor.Prober
	path      string
	peers     poplist.Source
	askPast   questions.Ask[string, []byte]
	askAccept questions.Ask[string, bool]
	busyPOPs  atomic.Pointer[[]string] // the peers that had clients when they last reported, sorted

	saving    sync.Mutex
	saved     uint64 // the sum of Site.Changes and Prober.Changes
	savedPOPs []string
	failed    bool
}

// NewKeeper returns a keeper that saves to the file at path.
func NewKeeper(m *Monitor, prober *monitor.Prober, path string, x *questions.Exchange, peers poplist.Source) *Keeper {
	k := &Keeper{Monitor: m, prober: prober, path: path, peers: peers}
	k.busyPOPs.Store(new([]string))
	k.askPast = questions.Add(x, "past", "past", func(_ context.Context, _, app string) ([]byte, error) { return k.site(app).Past(), nil })
	k.askAccept = questions.Add(x, "accept", "accepted", func(_ context.Context, _, app string) (bool, error) { k.accept(app); return true, nil })
	return k
}

// site returns the Site of an app, or an unused one if that has no HTTP service.
func (k *Keeper) site(app string) *outcome.Site {
	if k.router.Snapshot().Service(app).HTTP == "" {
		return new(outcome.Site)
	}
	return &k.server.Clients().Of(app).Site
}

// Keep restores the past, and saves it each minute and when ctx ends. It also saves when a POP with clients falls
// silent or a home page goes down, because a successor could not find that out.
func (k *Keeper) Keep(ctx context.Context) {
	k.restore()
	defer k.save()
	loans, lastSilent, lastDown := map[string]loan{}, 0, 0
	for round := 1; loops.Sleep(ctx, loops.UntilTick(keepInterval)); round++ {
		silent, down := k.updateBusyPOPs(), k.Findings().homesDown
		hasNews := silent != lastSilent || down != lastDown
		if k.borrow(ctx, loans, round); round%saveRounds == 0 || hasNews {
			k.save()
		}
		lastSilent, lastDown = silent, down
	}
}

// updateBusyPOPs returns how many of them no longer report.
func (k *Keeper) updateBusyPOPs() (silent int) {
	reports, list := k.reports(time.Now()), k.peers.POPs()
	busy := slices.DeleteFunc(slices.Clone(*k.busyPOPs.Load()), func(pop string) bool {
		_, hasReport := reports[pop]
		return hasReport || list.Self.Name != "" && !list.Knows(pop)
	})
	silent = len(busy)
	for pop, r := range reports {
		if r.lastMinute > 0 && pop != k.self {
			busy = append(busy, pop)
		}
	}
	slices.Sort(busy)
	k.busyPOPs.Store(&busy)
	return silent
}

// HadClients reports whether a peer had clients in the minute before its last report, also to an earlier process.
func (k *Keeper) HadClients(pop string) bool { return slices.Contains(*k.busyPOPs.Load(), pop) }

// savedState is the content of the file.
type savedState struct {
	Pasts    map[string][]byte // by app
	BusyPOPs []string
	Probed   map[string]monitor.Record // by backend
}

func (k *Keeper) restore() {
	var state savedState
	if f, err := disk.Open(k.path); err == nil {
		_ = gob.NewDecoder(f).Decode(&state) // the sites learn again
		f.Close()
	}
	k.busyPOPs.Store(&state.BusyPOPs)
	k.prober.Restore(state.Probed)
	for app, past := range state.Pasts {
		k.site(app).Restore(past)
	}
}

func (k *Keeper) save() {
	ctx, done := context.WithTimeout(context.Background(), saveTimeout)
	go func() {
		defer done()
		k.write()
	}()
	<-ctx.Done()
}

// write replaces the file, if its content has changed or the last attempt has failed.
func (k *Keeper) write() {
	k.saving.Lock()
	defer k.saving.Unlock()
	sites, pasts, changes := k.server.Clients().Sites(), map[string][]byte{}, k.prober.Changes()
	for _, site := range sites {
		changes += site.Changes()
	}
	busy := *k.busyPOPs.Load()
	if changes == k.saved && slices.Equal(busy, k.savedPOPs) && !k.failed {
		return
	}
	for app, site := range sites {
		pasts[app] = site.Past()
	}
	err := disk.ReplaceFile(k.path, func(f *os.File) error { return gob.NewEncoder(f).Encode(savedState{pasts, busy, k.prober.Records()}) })
	if err != nil && !k.failed {
		k.log.Warn().Err(err).Msg("cannot save how visitors usually fare; after a restart, status can miss an outage")
	}
	k.saved, k.savedPOPs, k.failed = changes, busy, err != nil
}

// loan says when a site may next ask for the past of another POP.
type loan struct {
	misses       uint64
	round, pause int
}

// borrow asks a random POP about one site that has failed paths which it never served. Scanners cause that too,
// so the pauses grow to an hour.
func (k *Keeper) borrow(ctx context.Context, loans map[string]loan, round int) {
	peers := slices.DeleteFunc(slices.Clone(k.peers.POPs().Alive), func(p poplist.POP) bool { return !k.HadClients(p.Name) })
	if len(peers) == 0 { // on a quiet site, any POP may have served it
		peers = k.peers.POPs().Alive
	}
	for app, v := range k.Findings().Sites {
		if l := loans[app]; len(peers) > 0 && v.Misses != l.misses && round >= l.round+l.pause {
			loans[app] = loan{v.Misses, round, min(2*l.pause+1, int(time.Hour/keepInterval))}
			peer := peers[rand.IntN(len(peers))]
			pasts, _ := k.askPast(ctx, []poplist.POP{peer}, app)
			k.site(app).Borrow(pasts[peer.Name])
			return
		}
	}
}

func (k *Keeper) accept(app string) {
	k.site(app).Accept()
	k.prober.Forget(app)
	k.save()
}

// Accept carries out api.Client.Accept.
func (k *Keeper) Accept(ctx context.Context, app string) (api.Confirmed, error) {
	if k.router.Snapshot().Service(app).HTTP == "" {
		return api.Confirmed{}, &mesh.FieldError{Field: "app", Message: fmt.Sprintf(`%+.80q is no site: "edgeproxy service list" has the names`, app)}
	}
	k.accept(app)
	list, pending := k.peers.POPs(), []api.PendingPOP{}
	_, silent := k.askAccept(ctx, list.Peers, app)
	for _, pop := range slices.Sorted(slices.Values(append(silent, list.Missing...))) {
		pending = append(pending, api.PendingPOP{POP: pop, Reason: "it does not answer"})
	}
	return api.Confirmed{Pending: pending}, nil
}
