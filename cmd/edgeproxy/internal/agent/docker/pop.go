package docker

import (
	"context"
	"fmt"
	"net/netip"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/edgeproxy/edgeproxy/api"
)

const (
	besideInterval = time.Second     // between two reports to a POP whose containers wait for the agent after its start
	remoteInterval = 5 * time.Second // between two reports to any other POP
	reportTimeout  = 2 * time.Second
)

// containerSuffix matches the end of the ID of a container's backend, after the machine's name.
var containerSuffix = regexp.MustCompile(fmt.Sprintf(`^-.+-([0-9a-f]{%d})$`, idDigits))

// followPOPs reports to the first POP that answers, and corrects its backends, until ctx ends. It logs no errors of
// POPs: the agents of the containers do.
func (w *watcher) followPOPs(ctx context.Context, pops []*api.Client) {
	for reached := true; ctx.Err() == nil; {
		pause, wasReached := besideInterval, reached
		reached = slices.ContainsFunc(pops, func(pop *api.Client) bool {
			backends, err := w.report(ctx, pop)
			if err == nil && len(backends) > 0 && !slices.ContainsFunc(backends, func(b api.AgentBackend) bool { return b.Local }) {
				pause = remoteInterval
			}
			w.correct(ctx, pop, backends)
			return err == nil
		})
		if reached && !wasReached {
			for _, c := range w.all() {
				c.reportNow() // its agent may wait for a long time after its failures
			}
		}
		select {
		case <-ctx.Done():
		case <-w.changed:
		case <-time.After(pause):
		}
	}
}

// report sends the agent's first problem, and returns the backends that can be this agent's.
func (w *watcher) report(ctx context.Context, pop *api.Client) ([]api.AgentBackend, error) {
	ctx, cancel := context.WithTimeout(ctx, reportTimeout)
	defer cancel()
	found, err := pop.ReportAgent(ctx, *w.cfg.Agent.Backend.ID, api.AgentReport{Problem: w.problem()})
	return found.Backends, err
}

// problem returns why Docker does not answer, or else why a container is not registered, or "".
func (w *watcher) problem() string {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.lost != nil {
		return fmt.Sprintf("%s: %v", lostMessage, w.lost)
	}
	var all []string
	for _, c := range w.containers {
		if text, _ := c.problem.Load().(string); text != "" {
			all = append(all, text)
		}
	}
	if len(all) > 1 {
		return fmt.Sprintf("%d containers get no clients, such as %s", len(all), slices.Min(all))
	}
	return strings.Join(all, "")
}

// all returns the containers by the IDs of their backends.
func (w *watcher) all() map[string]*container {
	w.mu.Lock()
	defer w.mu.Unlock()
	all := map[string]*container{}
	for _, c := range w.containers {
		all[c.backendID] = c
	}
	return all
}

// correct confirms the backends that wait for it, and removes those of this machine whose containers are gone or have
// another address. These are left by an agent that was killed, or that could not reach the POP.
func (w *watcher) correct(ctx context.Context, pop *api.Client, backends []api.AgentBackend) {
	containers := w.all()
	for _, b := range backends {
		switch c := containers[b.ID]; {
		case c == nil:
			if w.isLeftOver(ctx, b) {
				w.remove(ctx, pop, b)
			}
		case c.isStopped() || !slices.ContainsFunc(c.candidates, func(at candidate) bool { return at.addr == b.Addr }):
			w.remove(ctx, pop, b)
		case b.Unconfirmed:
			c.reportNow()
		}
	}
}

// isLeftOver reports whether a backend that no known container has was made for a container of this machine, and
// Docker says that this does not run. One that runs may belong to an agent with another --label.
// A backend of --private in a Docker network may be another machine's, so it is left to expire.
func (w *watcher) isLeftOver(ctx context.Context, b api.AgentBackend) bool {
	suffix := containerSuffix.FindStringSubmatch(strings.TrimPrefix(b.ID, *w.cfg.Agent.Backend.ID))
	addr, _ := netip.ParseAddrPort(b.Addr)
	if suffix == nil || !b.Local && !slices.ContainsFunc(ownNetworks(), func(n netip.Prefix) bool { return n.Addr() == addr.Addr() }) {
		return false
	}
	type listed struct {
		ID     string
		Labels map[string]string
	}
	var running []listed
	docker, err := dialEngine(ctx, w.cfg.Socket)
	return err == nil && docker.getJSON(ctx, "/containers/json", map[string][]string{"id": {suffix[1]}}, &running) == nil &&
		!slices.ContainsFunc(running, func(c listed) bool { return strings.HasPrefix(c.ID, suffix[1]) && isSelected(c.Labels) })
}

// remove unregisters a backend. After a failure the next report finds it again.
func (w *watcher) remove(ctx context.Context, pop *api.Client, b api.AgentBackend) {
	ctx, cancel := context.WithTimeout(ctx, reportTimeout)
	defer cancel()
	if addr, err := netip.ParseAddrPort(b.Addr); err == nil && pop.Unregister(ctx, b.ID, addr) == nil {
		w.log.Info().Str("backend", b.ID).Str("addr", b.Addr).Msg("backend unregistered: its container no longer has this address")
	}
	if c := w.all()[b.ID]; c != nil {
		c.reportNow() // it may have started again in the meantime
	}
}

func (c *container) reportNow() {
	for _, at := range c.candidates {
		at.agent.ReportNow()
	}
}
