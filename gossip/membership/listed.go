package membership

import (
	"context"
	"fmt"
	"maps"
	"math/rand/v2"
	"net/netip"
	"slices"
	"strings"
	"time"

	"github.com/edgeproxy/edgeproxy/internal/loops"
)

// Limits of joinListed. The first check does more, because a new node waits for its result.
const (
	dialsPerCheck     = 3
	joinsPerCheck     = 1
	joinsOfFirstCheck = 8
	maxRejoinPause    = 5 * time.Minute
)

// attempt is the result of the joins at an address. A join that has succeeded is repeated too if no member has the
// address, because a load balancer can lead to another part of the mesh each time.
type attempt struct {
	source  string // as in target
	joined  bool
	refusal error // stays until a join succeeds
	at      time.Time
	pause   time.Duration // until the next join; doubles
}

// seedCheck has the results of Unjoined.
type seedCheck struct{ refused, unreached error }

// Unjoined returns why the seeds may lead to nodes that this one has not joined. refused is about an address
// that has another key. unreached is about a seed without an address, or an address at which no join has
// succeeded. checked is false until the seeds have been tried once.
func (p *Pool) Unjoined() (checked bool, refused, unreached error) {
	c := p.seedCheck.Load()
	if c == nil {
		return false, nil, nil
	}
	return true, c.refused, c.unreached
}

// joinListed looks the seeds up again, except those that were just tried, and joins at a random address that no
// live member has. The addresses of one name can belong to several parts of the mesh.
func (j *joiner) joinListed(ctx context.Context, tried []seed) {
	dials, joins := dialsPerCheck, joinsPerCheck
	if !j.hasChecked {
		dials, joins, j.hasChecked = maxDials, joinsOfFirstCheck, true
		// The first lookup may have been too short for a name, and readiness depends on this check.
		tried = slices.DeleteFunc(slices.Clone(tried), func(s seed) bool { return len(j.resolved[s.text]) == 0 })
	}
	seeds := slices.DeleteFunc(slices.Clone(j.pool.seeds), func(s seed) bool { return slices.Contains(tried, s) })
	targets, _ := j.resolve(ctx, seeds) // publishSeedCheck names a seed without an address
	live := j.liveAddrs()
	targets = slices.DeleteFunc(targets, func(t target) bool {
		last := j.attempts[t.addr]
		return live[t.addr] || time.Since(last.at) < last.pause || j.pool.isSelf(t.addr)
	})
	rand.Shuffle(len(targets), func(a, b int) { targets[a], targets[b] = targets[b], targets[a] })
	reachable, _ := j.dialAll(ctx, targets[:min(len(targets), dials)])
	for _, t := range reachable {
		if joins > 0 && ctx.Err() == nil && !j.liveAddrs()[t.addr] {
			joins--
			_ = j.joinTarget(t) // it records the attempt
		}
	}
}

func (j *joiner) liveAddrs() map[netip.AddrPort]bool {
	live := map[netip.AddrPort]bool{}
	for _, m := range j.pool.Members() {
		if m.Status == StatusAlive {
			live[m.Addr] = true
		}
	}
	return live
}

// recordAttempt records a join with the error of serf.
// The pause before the next join at that address grows up to maxRejoinPause.
func (j *joiner) recordAttempt(t target, err error) {
	a := j.attempts[t.addr]
	a.source, a.joined = t.source, err == nil
	a.at, a.pause = time.Now(), loops.NextBackoff(a.pause, seedCheckInterval, maxRejoinPause)
	if a.joined {
		a.refusal = nil
	} else if isRefusal(err) {
		a.refusal = joinError(t, err)
	}
	j.attempts[t.addr] = a
}

// isRefusal reports whether a join has failed because the reply had another key, or only one side has a key. A
// connection without a reply is no refusal: a load balancer accepts it before the first node is ready.
// memberlist returns only the texts of its errors.
func isRefusal(err error) bool {
	return strings.Contains(err.Error(), "decrypt") || strings.Contains(err.Error(), "encrypt")
}

// publishSeedCheck updates the results of Unjoined. It drops the attempts at addresses that are a member's or no
// longer listed, because a platform gives them to other nodes.
func (j *joiner) publishSeedCheck() {
	var check seedCheck
	live, open, unresolved := j.liveAddrs(), map[netip.AddrPort]bool{}, map[string]bool{}
	for _, s := range j.pool.seeds {
		if len(j.resolved[s.text]) == 0 {
			unresolved[s.text], check.unreached = true, fmt.Errorf("%s: cannot find an address for this name", s.text)
		}
		for _, addr := range slices.SortedFunc(slices.Values(j.resolved[s.text]), netip.AddrPort.Compare) {
			open[addr] = !live[addr] && !j.pool.isSelf(addr)
			if open[addr] && !j.attempts[addr].joined {
				check.unreached = fmt.Errorf("%s: cannot reach a POP at %s", s.text, addr)
			}
		}
	}
	maps.DeleteFunc(j.joinedVia, func(_ netip.AddrPort, at time.Time) bool { return time.Since(at) >= joinedViaDuration })
	maps.DeleteFunc(j.attempts, func(addr netip.AddrPort, a attempt) bool { return !open[addr] && !unresolved[a.source] })
	for _, addr := range slices.SortedFunc(maps.Keys(j.attempts), netip.AddrPort.Compare) {
		if err := j.attempts[addr].refusal; err != nil {
			check.refused = err
		}
	}
	j.pool.seedCheck.Store(&check)
}
