package files

import (
	"cmp"
	"fmt"
	"iter"
	"maps"
	"net/netip"
	"net/url"
	"path"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/edgeproxy/edgeproxy/api"
	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/mesh/dispatch"
	"github.com/edgeproxy/edgeproxy/proxy/access"
	"github.com/edgeproxy/edgeproxy/proxy/httpmsg"
)

// This file compares the .htaccess files of a PHP site with the routes that replace them.

const (
	ignoredRemedy = "replace the rules with routes, and add each file that is still named to the setting php_htaccess_accepted, by its full path"
	maxVerdicts   = 10_000 // in one appRoutes
)

// restrictions has what is derived from a snapshot, each part on its first use. It is safe for concurrent use.
type restrictions struct {
	snap        *mesh.Snapshot
	clientRules atomic.Pointer[clientRules]
	apps        sync.Map // *appRoutes by name
}

type clientRules struct{ *access.Rules } // which may be nil

// appRoutes are the routes that lead to an app.
type appRoutes struct {
	entrances dispatch.Entrances

	mu           sync.Mutex
	restrictsDir func(dir string) bool
	verdicts     map[string]bool // of restrictsDir, by the name of an .htaccess
}

// restrictionsNow returns those of the router's snapshot.
func (s *Servers) restrictionsNow() *restrictions {
	r := s.restrictions.Load()
	if snap := s.router.Snapshot(); r == nil || r.snap != snap {
		r = &restrictions{snap: snap}
		s.restrictions.Store(r)
	}
	return r
}

func (r *restrictions) rulesAt(now time.Time) *access.Rules {
	rules := r.clientRules.Load()
	if rules == nil || !rules.Next().IsZero() && !now.Before(rules.Next()) {
		rules = &clientRules{access.New(r.snap.ClientRules, now)}
		r.clientRules.Store(rules)
	}
	return rules.Rules
}

func (r *restrictions) of(app string) *appRoutes {
	known, ok := r.apps.Load(app)
	if !ok {
		known, _ = r.apps.LoadOrStore(app, &appRoutes{entrances: dispatch.EntrancesOf(r.snap, app)})
	}
	return known.(*appRoutes)
}

// restrictAll reports whether all sites restrict an escaped path of a backend. implied is a value of httpmsg.FileImplied, or "".
func (s *Servers) restrictAll(b *mesh.Backend, path, implied string) bool {
	if implied == httpmsg.FileFrontScript || implied == httpmsg.FileRouteScript { // the requested path needs the guard
		implied = ""
	}
	all, public := s.entrancesOf(b)
	hasAllowlists := len(all) > 0 && len(public) == 0
	return hasAllowlists || public.Restrict(path+implied)
}

// entrancesOf returns the ways to a backend, and those of them that no client rule restricts.
func (s *Servers) entrancesOf(b *mesh.Backend) (all, public dispatch.Entrances) {
	now := s.restrictionsNow()
	rules, all := now.rulesAt(time.Now()), now.of(b.App).entrances
	return all, all.Except(func(app string) bool { return rules.DeniesByDefault(netip.Addr{}, app) })
}

// lacksGuard reports whether strangers can reach the top of a site.
func (s *Servers) lacksGuard(b *mesh.Backend) bool {
	_, public := s.entrancesOf(b)
	return public.AdmitStrangers()
}

// isAccepted reports whether php_htaccess_accepted has an .htaccess of a site.
func (s *Servers) isAccepted(b *mesh.Backend, name string) bool {
	return slices.ContainsFunc(*s.accepted.Load(), func(accepted string) bool {
		return strings.HasPrefix(path.Join(b.Files, name)+"/", path.Clean(accepted)+"/")
	})
}

// hasRoute reports whether routes restrict the whole directory of an .htaccess of a site.
func (s *Servers) hasRoute(b *mesh.Backend, name string) bool {
	a := s.restrictionsNow().of(b.App)
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.verdicts == nil || len(a.verdicts) > maxVerdicts {
		a.restrictsDir, a.verdicts = a.entrances.DirectoryTest(), map[string]bool{}
	}
	if _, isKnown := a.verdicts[name]; !isKnown {
		dir, _ := path.Split("/" + name)
		a.verdicts[name] = a.restrictsDir((&url.URL{Path: dir}).EscapedPath())
	}
	return a.verdicts[name]
}

// unanswered returns the sorted keys of lines that are neither accepted nor replaced by a route.
func (s *Servers) unanswered(b *mesh.Backend, lines map[string]int) iter.Seq[string] {
	return func(yield func(string) bool) {
		for _, name := range slices.Sorted(maps.Keys(lines)) {
			if !s.isAccepted(b, name) && !s.hasRoute(b, name) && !yield(name) {
				return
			}
		}
	}
}

// firstUnanswered stops after maxNamed files, and reports whether there are more.
func (s *Servers) firstUnanswered(b *mesh.Backend, lines map[string]int) (names []string, hasMore bool) {
	for name := range s.unanswered(b, lines) {
		if len(names) == maxNamed {
			return names, true
		}
		names = append(names, name)
	}
	return names, false
}

// withLines turns each name that has a line into "NAME:LINE".
func withLines(names []string, lines map[string]int) []string {
	for i, name := range names {
		if lines[name] > 0 {
			names[i] = fmt.Sprint(name, ":", lines[name])
		}
	}
	return names
}

// refreshIgnored makes sure that the files which IgnoredRules names still have their ignored lines.
func (s *Servers) refreshIgnored(b *mesh.Backend) {
	for dir := s.dirOf(b); ; {
		if names, _ := s.firstUnanswered(b, dir.Ignored()); !dir.RefreshIgnored(names) {
			return
		}
	}
}

// IgnoredRules returns advice for each enabled PHP site that has served a request past a rule that it does not obey.
func (s *Servers) IgnoredRules() (all []api.Warning) {
	for _, p := range s.served.Range {
		b := p.(*port).backend.Load()
		if !b.RunsPHP() || !b.Healthy {
			continue
		}
		lines := s.dirOf(b).Ignored()
		names, hasMore := s.firstUnanswered(b, lines)
		list := strings.Join(withLines(names, lines), ", ")
		if hasMore {
			list += " and more"
		}
		if list != "" {
			all = append(all, api.Warning{App: b.App, Subject: b.ID, Text: fmt.Sprintf("backend %s does not obey all rules of these files in %s, so what they close may be public: %s; %s",
				b.ID, b.Files, list, ignoredRemedy)})
		}
	}
	slices.SortFunc(all, func(a, b api.Warning) int { return cmp.Compare(a.Subject, b.Subject) })
	return all
}
