package deploy

import (
	"context"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"

	"github.com/edgeproxy/edgeproxy/api"
	"github.com/edgeproxy/edgeproxy/mesh"
)

// This file is step 1: it finds the backends that the flags name. A twin of a backend is one on the same machine,
// at the port of the new release.

// selection is the result of one look at the backends of an app.
type selection struct {
	chosen   []api.ReleaseBackend
	awaited  string   // what an agent has yet to register; "" if the selection is complete
	twinless []string // the serving backends that need a copy
}

// choose returns the backends that are to serve. It waits for those of agents, and adds missing twins of the others.
func (r *run) choose(ctx context.Context) ([]api.ReleaseBackend, error) {
	s, err := r.selectFrom(r.latest)
	if err == nil && s.awaited != "" {
		s, err = r.awaitAgents(ctx)
	}
	if err != nil || s.twinless == nil {
		return s.chosen, err
	}
	copies, err := r.pop.AddCopies(ctx, r.App, api.Copies{Port: r.Port, Of: s.twinless})
	if errors.Is(err, api.ErrExists) || errors.Is(err, api.ErrNotFound) {
		return nil, fmt.Errorf("%w: %w", errOvertaken, err)
	}
	if refusal, isRefused := errors.AsType[*mesh.FieldError](err); isRefused && refusal.Field == "port" {
		return nil, err
	}
	if errors.Is(err, api.ErrForbidden) {
		err = errors.New("only an admin may name an address")
	}
	if err != nil {
		return nil, fmt.Errorf("the app has no backend at port %d beside %s, and this command cannot add one: %w\n"+
			"to add it, an admin runs this once on that machine: edgeproxy backend add ID --app %s --addr HOST:%[1]d --drained",
			r.Port, list(s.twinless), err, r.App)
	}
	r.added = append(r.added, copies.Added...)
	r.progress.say(fmt.Sprintf("added %s at port %d, drained", list(copies.Added), r.Port))
	if err := r.read(ctx); err != nil {
		return nil, err
	}
	s, err = r.selectFrom(r.latest)
	if err == nil && (s.awaited != "" || s.twinless != nil) {
		return nil, errOvertaken
	}
	return s.chosen, err
}

// awaitAgents returns the first selection that awaits no backend.
func (r *run) awaitAgents(ctx context.Context) (s selection, err error) {
	var refusal error
	err = r.poll(ctx, "the new backends to register", func() (string, error) {
		if err := r.read(ctx); err != nil {
			return "", err
		}
		s, refusal = r.selectFrom(r.latest)
		return s.awaited, nil
	})
	if err != nil {
		return s, err
	}
	return s, refusal
}

func (c Config) namesBackends() bool { return c.Port != 0 || len(c.Patterns) > 0 }

// names reports whether the flags may mean a backend. Without flags, they may mean any.
func (c Config) names(b api.ReleaseBackend) bool {
	if len(c.Patterns) > 0 {
		return slices.ContainsFunc(c.Patterns, func(pattern string) bool { return matches(pattern, b.ID) })
	}
	return c.Port == 0 || b.Port == c.Port
}

// selectFrom returns the backends that the flags name. An error means that waiting does not help.
func (c Config) selectFrom(release api.Release) (selection, error) {
	if len(c.Patterns) > 0 {
		return byPatterns(release, c.Patterns)
	}
	return byPort(release, c.Port)
}

var portLike = regexp.MustCompile(`^:?[0-9]{2,5}$`)

// byPatterns selects backends by their IDs. Agents register one after the other, so patterns with * must match as
// many backends as they replace.
func byPatterns(release api.Release, patterns []string) (s selection, err error) {
	all := living(slices.Concat(release.Serving, release.Idle))
	for _, pattern := range patterns {
		found := where(all, func(b api.ReleaseBackend) bool { return matches(pattern, b.ID) })
		enabled := where(found, func(b api.ReleaseBackend) bool { return !b.Disabled })
		switch {
		case len(found) == 0 && portLike.MatchString(pattern):
			return selection{}, fmt.Errorf("no backend has the ID %q; for a port, give --port %s", pattern, strings.TrimPrefix(pattern, ":"))
		case len(found) == 0:
			return selection{awaited: fmt.Sprintf("no backend matches %q; the app has %s", pattern, describeAll(all))}, nil
		case len(enabled) == 0:
			return selection{}, disabledError(found[0])
		}
		s.chosen = append(s.chosen, where(enabled, func(b api.ReleaseBackend) bool { return !slices.Contains(s.chosen, b) })...)
	}
	replaced := without(ids(living(release.Serving)), ids(s.chosen))
	hasWildcard := strings.Contains(strings.Join(patterns, ""), "*")
	if hasWildcard && len(s.chosen) < len(replaced) {
		s.awaited = fmt.Sprintf("only %s would replace %s; to serve with fewer backends, name them without *", list(ids(s.chosen)), list(replaced))
	}
	return s, nil
}

// matches reports whether an ID matches a pattern, in which only * has a meaning.
func matches(pattern, id string) bool {
	expression := strings.ReplaceAll(regexp.QuoteMeta(strings.ToValidUTF8(pattern, "\uFFFD")), `\*`, ".*")
	return regexp.MustCompile("^(?s)" + expression + "$").MatchString(id)
}

// byPort selects the twin on each machine that has a serving backend.
func byPort(release api.Release, port uint16) (s selection, err error) {
	all, serving := living(slices.Concat(release.Serving, release.Idle)), living(release.Serving)
	if len(serving) == 0 {
		return s, fmt.Errorf("no backend serves now, so --port has no machine to look at; name the new backends instead: the app has %s", describeAll(all))
	}
	for _, b := range serving {
		isBeside := func(other api.ReleaseBackend) bool { return other.Machine() == b.Machine() }
		neighbours := where(serving, isBeside)
		if neighbours[0] != b {
			continue // this machine is done
		}
		twins := where(all, func(twin api.ReleaseBackend) bool { return isBeside(twin) && twin.Port == port })
		enabled := where(twins, func(twin api.ReleaseBackend) bool { return !twin.Disabled })
		twinServes := slices.ContainsFunc(neighbours, func(other api.ReleaseBackend) bool { return other.Port == port })
		switch {
		case len(neighbours) > 1 && !twinServes:
			return selection{}, fmt.Errorf("%s serve on one machine, and one port cannot replace them all; name the new backends by their IDs", list(ids(neighbours)))
		case len(enabled) > 0:
			s.chosen = append(s.chosen, enabled...)
		case len(twins) > 0:
			return selection{}, disabledError(twins[0])
		case b.Registered:
			s.awaited = fmt.Sprintf("no agent has registered port %d beside %s; if the new backends have other addresses, name them by their IDs", port, b.ID)
		default:
			s.twinless = append(s.twinless, b.ID)
		}
	}
	return s, nil
}

// living returns the backends without those whose agents are gone.
func living(backends []api.ReleaseBackend) []api.ReleaseBackend {
	return where(backends, func(b api.ReleaseBackend) bool { return !b.Expired })
}

func describeAll(backends []api.ReleaseBackend) string {
	if len(backends) == 0 {
		return "none"
	}
	return list(ids(backends))
}

func disabledError(b api.ReleaseBackend) error {
	return fmt.Errorf("the backend %s is disabled, so no deploy can choose it; an admin can allow that: edgeproxy backend set %[1]s --disabled=false --drained", b.ID)
}
