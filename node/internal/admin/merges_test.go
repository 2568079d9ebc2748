package admin_test

import (
	"flag"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/edgeproxy/edgeproxy/crdt"
	"github.com/edgeproxy/edgeproxy/internal/testkit/needs"
	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/mesh/dispatch"
	"github.com/edgeproxy/edgeproxy/mesh/meshtest"
)

var allPairs = flag.Bool("all-pairs", false, "TestMerges takes all pairs of commands, and not only a sample")

// central matches the commands that revived rows before 0.8, and one pair of each kind that opens something.
var central = regexp.MustCompile(`^(service remove \w+|UPDATE services .*|token .*|DELETE FROM tokens|client forget all.*|` +
	`route set / --user ('-bob'|'')|service remove web; undo .*|backend add s1 .*|` +
	`backend remove d1; service remove db|service set db \[listen 127.*private false\]|backend set d1 \[app next\])$`)

// sample returns the set-up with the central commands and every twelfth other one, of which n selects the first.
// A short list stays whole.
func (s setUp) sample(n int) setUp {
	if len(s.commands) < 12 {
		return s
	}
	var some []command
	for i, c := range s.commands {
		if (i+n)%12 == 0 || central.MatchString(c.name) {
			some = append(some, c)
		}
	}
	s.commands = some
	return s
}

// The kinds of pairs whose merge admits a client that neither side has admitted. The first that applies counts.
const (
	removedService  = "a removed service is served"
	removedUser     = "a removed user logs in"
	guardsInRoutes  = "two guards, both in routes"
	guardsInRows    = "two guards, in different rows"
	guardOfDefault  = "two guards, one of them against the default listener"
	newBackend      = "a new backend meets the removal of its service or route"
	newWay          = "a new way meets an opening"
	withoutAWarning = "of these, without a warning"
)

var kinds = []string{removedService, removedUser, guardsInRoutes, guardsInRows, guardOfDefault, newBackend, newWay}

// The kinds of pairs for which the undo of one command goes wrong.
const (
	undoWithoutEffect = "undo leaves the service removed"
	undoneRemoval     = "undo of a removal admits a client"
	undoneDelete      = "undo of a DELETE that left the options behind admits a client"
	undoneGuard       = "undo of a guard that both sides have set admits a client"
)

// stillOpen has the number of such pairs in the sample, and among all. docs/internals/replication.md explains the kinds.
var stillOpen = map[string]struct{ sample, all int }{
	guardsInRows: {6, 128}, newWay: {2, 26}, withoutAWarning: {0, 14},
	undoneDelete: {0, 4}, undoneGuard: {0, 3},
}

// TestMerges gives one command at each side of a partition, in both orders, and merges. No removed row may be back,
// no added row be lost, and no token get another right. Then it undoes one of the two: the removal of a service, if there
// is one. The log names the pairs that open something. Each of them must need --force or SQL.
//
//	go test ./node/internal/admin -run TestMerges -v -all-pairs
func TestMerges(t *testing.T) {
	needs.Slow(t, needs.Landing)
	var mu sync.Mutex
	counts, pairs := map[string]int{}, 0
	t.Run("set-ups", func(t *testing.T) {
		for i, s := range setUps {
			if !*allPairs {
				s = s.sample(i)
			}
			t.Run(s.name, func(t *testing.T) {
				t.Parallel()
				found, n := s.mergePairs(t)
				mu.Lock()
				defer mu.Unlock()
				pairs += n
				for _, kind := range found {
					counts[kind]++
				}
			})
		}
	})
	t.Logf("%d pairs", pairs)
	for _, kind := range append(kinds, withoutAWarning, undoWithoutEffect, undoneRemoval, undoneDelete, undoneGuard) {
		want := stillOpen[kind].sample
		if *allPairs {
			want = stillOpen[kind].all
		}
		if counts[kind] != want {
			t.Errorf("%s: %d pairs, want %d", kind, counts[kind], want)
		}
	}
}

// mergePairs checks the pairs of a set-up. It returns the kind of each that opens something, and the number of pairs.
func (s setUp) mergePairs(t *testing.T) (found []string, pairs int) {
	base, earlier, later := s.sides(t)
	for i, a := range earlier {
		for j, b := range later {
			pairs++
			at, from, name := a, b, a.command.name+" || "+b.command.name
			if (i+j)%2 == 0 { // each side must get it right by itself
				at, from = b, a
			}
			undone, kept := at, from
			if slices.ContainsFunc(services, from.removes) {
				undone, kept = from, at
			}
			merged, afterUndo := at.mergeAndUndo(t, from, undone.changes)
			m := merge{base.view, a.view, b.view, merged}
			for _, fault := range slices.Concat(m.wrongRows(a, b), m.wrongTokens(), m.lostHeaders(), newAtDefault(merged, m.a, m.b), newAtDefault(afterUndo, m.base, m.a, m.b)) {
				t.Errorf("%s: %s", name, fault)
			}
			if kind := m.undoFault(undone, kept, afterUndo); kind != "" {
				t.Logf("%s: %s", name, kind)
				found = append(found, kind)
			}
			if kind := m.opening(); kind != "" {
				t.Logf("%s: %s", name, kind)
				if a.isChecked() && b.isChecked() {
					t.Errorf("%s: %s, without --force", name, kind)
				}
				found = append(found, kind)
				if m.result.notes == nil && from.merge(t, at).notes == nil {
					t.Logf("%s: %s", name, withoutAWarning)
					found = append(found, withoutAWarning)
				}
			}
		}
	}
	return found, pairs
}

// isChecked reports whether the POP has accepted the command although its peer was silent.
func (s *state) isChecked() bool { return !s.isForced && !bypassesChecks.MatchString(s.command.name) }

// merge has the views before a partition, on its sides, and after it.
type merge struct{ base, a, b, result *view }

func (m merge) wrongRows(earlier, later *state) (faults []string) {
	for key := range m.base.rows {
		isRemoved := later.removes(key) || earlier.removes(key) && !later.inserts(key)
		if isRemoved == m.result.rows[key] {
			faults = append(faults, fmt.Sprintf("%s exists: %v", key, isRemoved))
		}
	}
	return faults
}

// newAtDefault finds the apps that the default listener serves in one view, and in none of some earlier ones.
func newAtDefault(now *view, earlier ...*view) (faults []string) {
	for _, b := range meshtest.Backends(now.Backends) {
		hadIt := func(v *view) bool { return v.hasAtDefault(b.App) }
		if now.hasAtDefault(b.App) && !slices.ContainsFunc(earlier, hadIt) {
			faults = append(faults, "the default listener has gained app "+b.App)
		}
	}
	return faults
}

// lostHeaders finds login servers without their headers, which each user could then forge.
func (m merge) lostHeaders() (faults []string) {
	for _, r := range m.result.Service("web").Routes {
		if r.LoginApp() != "" && r.Value("copy_headers") == "" {
			faults = append(faults, fmt.Sprintf("route %s has lost copy_headers", r.Pattern))
		}
	}
	return faults
}

func (m merge) wrongTokens() (faults []string) {
	for _, token := range m.result.Tokens {
		find := func(v *view) (mesh.Token, bool) {
			i := slices.IndexFunc(v.Tokens, func(u mesh.Token) bool { return u.Hash == token.Hash })
			if i < 0 {
				return mesh.Token{}, false
			}
			return v.Tokens[i], true
		}
		isAsMade := func(v *view) bool {
			made, has := find(v)
			return has && made.Role == token.Role && made.App == token.App
		}
		isRevoked := func(v *view) bool {
			_, existed := find(m.base)
			now, has := find(v)
			return existed && (!has || !now.Revoked.IsZero())
		}
		switch {
		case !token.Revoked.IsZero():
		case !isAsMade(m.a) && !isAsMade(m.b):
			faults = append(faults, "the token has a right that it had on no side")
		case isRevoked(m.a) || isRevoked(m.b):
			faults = append(faults, "the token is valid again")
		}
	}
	return faults
}

// opening returns the kind of what the merge has opened, or "".
func (m merge) opening() string {
	found := map[string]bool{}
	for r := range m.result.served {
		if !m.a.served[r] && !m.b.served[r] && !m.isIntended(r) {
			found[m.kindOf(r)] = true
		}
	}
	lacksBob := func(v *view) bool { return v.hasUser("ann") && !v.hasUser("bob") }
	found[removedUser] = m.base.ofBob && m.result.ofBob && (lacksBob(m.a) || lacksBob(m.b))
	found[newWay] = slices.ContainsFunc(meshtest.Backends(m.result.Backends), m.isNewlyPublic)
	if i := slices.IndexFunc(kinds, func(kind string) bool { return found[kind] }); i >= 0 {
		return kinds[i]
	}
	return ""
}

var services = []crdt.Key{rowKey("services", "web"), rowKey("services", "db")}

// undoFault returns the kind of what is wrong after the merge and the undo of one side's command, or "".
func (m merge) undoFault(undone, kept *state, after *view) string {
	staysRemoved := func(key crdt.Key) bool {
		return m.base.rows[key] && undone.removes(key) && !kept.removes(key) && !after.rows[key]
	}
	switch {
	case slices.ContainsFunc(services, staysRemoved):
		return undoWithoutEffect
	case !m.isOpenedBy(after):
		return ""
	case undone.command.name == "DELETE FROM services":
		return undoneDelete
	case slices.ContainsFunc(services, undone.removes):
		return undoneRemoval
	}
	return undoneGuard
}

// isOpenedBy reports whether a later view serves a request that none of the merge's views has served.
func (m merge) isOpenedBy(later *view) bool {
	for r := range later.served {
		if !slices.ContainsFunc([]*view{m.base, m.a, m.b, m.result}, func(v *view) bool { return v.served[r] }) {
			return true
		}
	}
	return false
}

// isIntended reports whether one side has admitted the request's client, and the other only brings a backend, a name or a port.
func (m merge) isIntended(r request) bool {
	atOldDoor := r
	atOldDoor.addr, atOldDoor.host = ":443", www
	owner := func(v *view) *mesh.Service { return dispatch.NewListeners(v.Services).Find(r.addr, r.host).Service }
	isNewService := owner(m.result) != nil && m.base.Service(owner(m.result).App).Mode == ""
	admits := func(v *view) bool {
		lacksOnlyTheDoor := r.addr != atDefault && owner(v) == nil && v.admitted[atOldDoor] != nil
		return v.admitted[r] != nil || lacksOnlyTheDoor || isNewService && v.reaches(r, m.result.admitted[r])
	}
	return admits(m.a) || admits(m.b) || m.isInvited(r)
}

// isInvited reports whether a side has let the request's user or network in by name.
func (m merge) isInvited(r request) bool {
	mentions := func(v *view, text string) bool {
		return strings.Contains(fmt.Sprint(v.ClientRules, v.Service("web").Routes), text)
	}
	isNewUser := r.user != "" && !m.base.hasUser(r.user)
	isNewPartner := r.client == partner && mentions(m.result, "203.0.113.0")
	isUnbanned := r.client == banned && mentions(m.base, banned) && !mentions(m.result, banned)
	return isNewUser || isNewPartner || isUnbanned
}

func (m merge) kindOf(r request) string {
	isOldBackend := func(b mesh.Backend) bool { return b.App == r.host && m.base.rows[rowKey("backends", b.ID)] }
	isRemoved := func(app string) bool {
		return m.base.Service(app).Mode != "" && (m.a.Service(app).Mode == "" || m.b.Service(app).Mode == "")
	}
	changesRoutes := func(v *view) bool { return v.Service("web").Routes.String() != m.base.Service("web").Routes.String() }
	switch {
	case r.addr == atDefault && !slices.ContainsFunc(meshtest.Backends(m.result.Backends), isOldBackend):
		return newBackend
	case r.addr == atDefault:
		return guardOfDefault
	case isRemoved("db") && m.result.NamedBy["db"] != "" && m.base.NamedBy["db"] == "":
		return newWay
	case isRemoved("web") || isRemoved("db"):
		return removedService
	case changesRoutes(m.a) && changesRoutes(m.b):
		return guardsInRoutes
	}
	return guardsInRows
}

// isNewlyPublic reports whether only the merge lets strangers reach a backend. A new release of a site does not count.
func (m merge) isNewlyPublic(b mesh.Backend) bool {
	isNewApp := !slices.ContainsFunc(meshtest.Backends(m.base.Backends), func(old mesh.Backend) bool { return old.App == b.App })
	isRelease := isNewApp && m.result.NamedBy[b.App] != ""
	return m.result.public[b.App] && !m.a.public[b.App] && !m.b.public[b.App] && !isRelease
}
