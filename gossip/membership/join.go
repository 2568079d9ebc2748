package membership

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net/netip"
	"slices"
	"strings"
	"time"

	"github.com/edgeproxy/edgeproxy/internal/loops"
	"github.com/edgeproxy/edgeproxy/internal/netx"
	"github.com/hashicorp/serf/serf"
)

const (
	maxDials          = 32          // addresses that one attempt dials
	firstLogInterval  = time.Minute // between two log messages that the node still waits to join; doubles
	maxLogInterval    = time.Hour
	minLogInterval    = 10 * time.Second // between two messages with different errors
	joinedViaDuration = time.Hour        // for which a seed counts as found after a join at its address, although no member has that address
	seedCheckInterval = 15 * time.Second // between two checks for missing seeds
)

// joiner looks for the other nodes during one call of Run.
type joiner struct {
	pool            *Pool
	serf            *serf.Serf
	transport       *filter
	snapshotTargets []target                     // the members in the snapshot
	unseenTargets   []target                     // those of snapshotTargets that no node has mentioned since the start
	resolved        map[string][]netip.AddrPort  // addresses from the last look-up of each seed
	joinedVia       map[netip.AddrPort]time.Time // time of the last join at each address
	attempts        map[netip.AddrPort]attempt   // the last join at each address that a seed lists and no live member has
	hasTried        bool                         // tryJoin has run
	hasChecked      bool                         // joinListed has run
	waitLog         waitLog
}

// keepJoined joins the mesh, and looks for missing nodes until ctx ends or this node leaves:
//
//	no other member is alive      --> try all seeds and the snapshot, every 0.5 s to 30 s
//	a seed is not a member        --> try the missing seeds, at the same intervals
//	all seeds are members         --> check again after 15 s or a change
//	a snapshot member is unseen   --> try it before each of these checks
//	a seed has further addresses  --> try a few of them with each check
func (p *Pool) keepJoined(ctx context.Context, s *serf.Serf, transport *filter) {
	j := &joiner{pool: p, serf: s, transport: transport, resolved: make(map[string][]netip.AddrPort), joinedVia: make(map[netip.AddrPort]time.Time)}
	j.attempts = make(map[netip.AddrPort]attempt)
	j.loadSnapshot()
	t := p.cfg.Timing
	start := time.Now()
	searchStart := start
	for wait := t.JoinMin; ctx.Err() == nil && !p.isLeaving(); {
		seeds, alone := j.missingSeeds()
		if alone || len(seeds) > 0 {
			err := j.tryJoin(ctx, seeds, alone)
			if ctx.Err() != nil {
				return
			}
			seeds, alone = j.missingSeeds()
			if alone || len(seeds) > 0 {
				// Also after a successful join: the mesh may be in several parts, for example after
				// all nodes have started at once.
				maxWait := t.JoinMax
				if err == nil {
					maxWait = seedCheckInterval
				}
				j.setWaiting(alone && err != nil, err)
				if !alone {
					j.joinListed(ctx, seeds)
				}
				j.publishSeedCheck()
				p.sleep(ctx, wait+rand.N(wait/2+1), alone)
				wait = loops.NextBackoff(wait, t.JoinMin, maxWait)
				continue
			}
		}
		j.setWaiting(false, nil)
		if j.waitLog.reset() {
			p.log.Info().Int("members", len(p.Members())).Dur("took", time.Since(searchStart)).Msg("joined the mesh")
		}
		wait = t.JoinMin
		j.joinListed(ctx, nil)
		j.publishSeedCheck()
		if time.Since(start) < t.Retention {
			j.joinUnseen(ctx)
		}
		p.sleep(ctx, seedCheckInterval, true)
		searchStart = time.Now()
	}
}

// sleep waits for d or until ctx ends. With wakeOnChange it returns early if another member is
// alive and none was before, or the other way round.
func (p *Pool) sleep(ctx context.Context, d time.Duration, wakeOnChange bool) {
	wasAlone := noPeerAlive(p.Members())
	timer := time.NewTimer(d)
	defer timer.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-timer.C:
			return
		case <-p.joinerWakeup:
			if wakeOnChange && noPeerAlive(p.Members()) != wasAlone {
				return
			}
		}
	}
}

// missingSeeds returns the seeds that are neither members nor this node. alone is true if no other
// member is alive although there are seeds or snapshot members to look for.
func (j *joiner) missingSeeds() (seeds []seed, alone bool) {
	members := j.pool.Members()
	known := make(map[netip.AddrPort]bool, len(members))
	for _, m := range members {
		known[m.Addr] = true
	}
	for _, s := range j.pool.seeds {
		found := func(a netip.AddrPort) bool {
			return known[a] || j.pool.isSelf(a) || time.Since(j.joinedVia[a]) < joinedViaDuration
		}
		if !slices.ContainsFunc(j.resolved[s.text], found) {
			seeds = append(seeds, s)
		}
	}
	return seeds, noPeerAlive(members) && (len(j.pool.seeds) > 0 || len(j.snapshotTargets) > 0)
}

// tryJoin tries once to join at these seeds. If alone is true it tries all seeds and snapshot
// members instead, until another member is alive. It returns the errors of the attempts that
// failed, even if another one succeeded, and nil if all addresses are this node's.
func (j *joiner) tryJoin(ctx context.Context, seeds []seed, alone bool) error {
	if alone {
		seeds = j.pool.seeds
	}
	lookupCtx, cancel := context.WithTimeout(ctx, j.nextLookupTimeout())
	defer cancel()
	targets, errs := j.resolve(lookupCtx, seeds)
	if alone {
		targets = append(targets, j.snapshotTargets...)
	}
	var selfSources []string
	targets = slices.DeleteFunc(targets, func(t target) bool {
		if j.pool.isSelf(t.addr) {
			selfSources = append(selfSources, t.source)
			return true
		}
		return false
	})
	if len(targets) == 0 {
		if len(errs) == 0 && len(selfSources) > 0 {
			return nil // all seeds are this node: there is none to wait for
		}
		return errors.Join(errs...)
	}
	rand.Shuffle(len(targets), func(a, b int) { targets[a], targets[b] = targets[b], targets[a] })
	targets = targets[:min(len(targets), maxDials)]
	reachable, dialErrs := j.dialAll(ctx, targets)
	errs = append(errs, dialErrs...)
	for _, t := range reachable {
		if alone && !noPeerAlive(j.pool.Members()) {
			return nil
		}
		if err := j.joinTarget(t); err != nil {
			errs = append(errs, err)
		}
	}
	return errors.Join(errs...)
}

// nextLookupTimeout returns how long an attempt to join waits for DNS. The first one is short if there are
// addresses that need no lookup, so that silent name servers do not delay a restart.
func (j *joiner) nextLookupTimeout() time.Duration {
	isFirst := !j.hasTried
	j.hasTried = true
	hasAddrs := len(j.snapshotTargets) > 0 || slices.ContainsFunc(j.pool.seeds, func(s seed) bool { return s.addr.IsValid() })
	if isFirst && hasAddrs {
		return startLookupTimeout
	}
	return netx.LookupTimeout
}

// joinAt joins at an address, which exchanges the full state with the node there. It waits until no
// other join is running, and returns an error if this node leaves. A join ends with a broadcast
// that this node is alive. After a leave, peers would believe that, and later list the node as
// failed.
func (p *Pool) joinAt(s *serf.Serf, addr netip.AddrPort) error {
	p.joinSlot <- struct{}{}
	defer func() { <-p.joinSlot }()
	if p.isLeaving() {
		return errors.New("this POP is leaving the mesh")
	}
	_, err := s.Join([]string{addr.String()}, true) // true: ignore old events
	return err
}

// joinTarget joins at a target that accepts connections. It returns an error if no other member is
// alive after that: then the target is this node, or another one with its name.
func (j *joiner) joinTarget(t target) error {
	if err := j.pool.joinAt(j.serf, t.addr); err != nil {
		if cause := errors.Unwrap(err); cause != nil {
			err = cause // serf joins the errors of a list, which has one here
		}
		j.recordAttempt(t, err)
		return joinError(t, err)
	}
	j.recordAttempt(t, nil)
	j.pool.changeCount.Add(1)
	if noPeerAlive(j.pool.Members()) {
		// Any other node would be a member now.
		return fmt.Errorf("%s: the join address %s is this POP itself, or another POP with the same name", t.source, t.addr)
	}
	j.joinedVia[t.addr] = time.Now()
	return nil
}

func joinError(t target, cause error) error {
	return fmt.Errorf("%s: this address answers, but joining the mesh failed: %w (do both POPs have the same cluster key?)", t.source, cause)
}

// joinUnseen tries the snapshot members that no node has mentioned since the start. If all nodes
// start at once, the mesh may form in several parts that know each other only from the snapshots.
// If no seed is missing, only this joins them.
func (j *joiner) joinUnseen(ctx context.Context) {
	known := make(map[string]bool)
	for _, m := range j.pool.Members() {
		known[m.Name], known[m.Addr.String()] = true, true
	}
	j.unseenTargets = slices.DeleteFunc(j.unseenTargets, func(t target) bool {
		return known[t.source] || known[t.addr.String()] || j.pool.isSelf(t.addr)
	})
	rand.Shuffle(len(j.unseenTargets), func(a, b int) { j.unseenTargets[a], j.unseenTargets[b] = j.unseenTargets[b], j.unseenTargets[a] })
	reachable, _ := j.dialAll(ctx, j.unseenTargets[:min(len(j.unseenTargets), maxDials)])
	for _, t := range reachable {
		if ctx.Err() == nil && !j.pool.isLeaving() {
			_ = j.joinTarget(t) // tried again later
		}
	}
}

// loadSnapshot sets snapshotTargets and unseenTargets to the other POPs of the snapshot. It logs what it
// cannot read.
func (j *joiner) loadSnapshot() {
	p := j.pool
	known, invalidLines, err := readSnapshot(p.cfg.Snapshot)
	if err != nil {
		p.log.Warn().Err(err).Msg("starting without the saved addresses of the other POPs")
	}
	if invalidLines > 0 {
		p.log.Warn().Int("lines", invalidLines).Str("file", p.cfg.Snapshot).Msg("file of POP addresses is damaged, ignoring its invalid lines")
	}
	for name, addr := range known {
		if name != p.cfg.Node {
			j.snapshotTargets = append(j.snapshotTargets, target{addr, name})
		}
	}
	j.unseenTargets = slices.Clone(j.snapshotTargets)
}

// setWaiting logs why the node waits to join. Waiting returns err from now on if alone is true, and
// "" otherwise. A nil err means that the node does not wait.
func (j *joiner) setWaiting(alone bool, err error) {
	p := j.pool
	text := ""
	if err != nil {
		text = strings.ReplaceAll(err.Error(), "\n", "; ")
	}
	p.mu.Lock()
	p.waitReason = ""
	if alone && !p.leaving {
		p.waitReason = text
	}
	p.mu.Unlock()
	if err != nil && j.waitLog.shouldLog(text, time.Now()) {
		p.log.Warn().Strs("seeds", p.cfg.Join).Bool("alone", alone).Str("err", text).Msg("waiting to join the mesh")
	}
}

// waitLog limits how often the log says that the node waits to join: at once, then at growing
// intervals, and when the error changes.
type waitLog struct {
	lastText string
	message  loops.Throttle
	interval time.Duration
}

// shouldLog reports whether to log text now. If it returns true it counts text as logged.
func (w *waitLog) shouldLog(text string, now time.Time) bool {
	switch {
	case text != w.lastText && w.message.Allow(now, minLogInterval):
		w.interval = firstLogInterval
	case w.message.Allow(now, w.interval):
		w.interval = loops.NextBackoff(w.interval, firstLogInterval, maxLogInterval)
	default:
		return false
	}
	w.lastText = text
	return true
}

// reset starts again, and reports whether anything was logged since the last reset.
func (w *waitLog) reset() bool {
	logged := w.interval != 0
	*w = waitLog{}
	return logged
}
