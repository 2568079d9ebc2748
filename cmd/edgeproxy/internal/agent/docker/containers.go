// Package docker registers the Docker containers of a machine as backends, by their labels.
//
//	err := docker.Run(ctx, docker.Config{Agent: defaults, Socket: "/var/run/docker.sock"}, log)
//
// Each container has its own agent.Agent. Labels only make backends, never services. While Docker does not
// answer, all registrations stay. One goroutine follows Docker (containers.go). Another one compares the containers
// with what the POP has registered, and reports problems to it (pop.go).
package docker

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/edgeproxy/edgeproxy/api"
	"github.com/edgeproxy/edgeproxy/cmd/edgeproxy/internal/agent"
	"github.com/edgeproxy/edgeproxy/internal/loops"
	"github.com/rs/zerolog"
)

const (
	listInterval   = 30 * time.Second // events can get lost
	reconnectDelay = 500 * time.Millisecond
	giveUpAfter    = 15 * time.Second // with a deleted socket; Docker usually restarts within this time
)

// ErrSocketDeleted means that the agent has to be started again. It leaves the containers registered for its next run.
var ErrSocketDeleted = errors.New("the agent has lost Docker: Docker has deleted the socket that is mounted into this container; " +
	"start the container again, or give it a restart policy")

// Config configures Run.
type Config struct {
	Agent  agent.Config // defaults for all containers; its backend's ID is the name of the machine
	Socket string       // path of Docker's socket
	Labels []string     // key or key=value; only containers with all of them are registered
}

type watcher struct {
	cfg     Config
	log     zerolog.Logger
	docker  *engine
	running sync.WaitGroup
	changed chan struct{} // size 1: the POP may have backends that no container has

	mu         sync.Mutex            // not needed for reading in the goroutine that follows Docker
	containers map[string]*container // by Docker's ID
	lost       error                 // why Docker does not answer, or nil
}

// Run keeps the containers registered until ctx ends, and then unregisters them. It returns ErrSocketDeleted, or an
// error if the address of a POP or the token is invalid.
func Run(ctx context.Context, cfg Config, log zerolog.Logger) error {
	var pops []*api.Client
	for _, addr := range cfg.Agent.POPs {
		pop, err := cfg.Agent.Dial(addr) // does not connect
		if err != nil {
			return err
		}
		defer pop.Close()
		pops = append(pops, pop)
	}
	cfg.Labels, cfg.Agent.Backend.ID = append([]string{appLabel}, cfg.Labels...), new(fmt.Sprintf("%.64s", *cfg.Agent.Backend.ID))
	w := &watcher{cfg: cfg, log: log, containers: map[string]*container{}, changed: make(chan struct{}, 1)}
	w.running.Go(func() { w.followPOPs(ctx, pops) })
	for delay, socketAt := time.Duration(0), time.Now(); loops.Sleep(ctx, delay); delay = reconnectDelay {
		err := w.watch(ctx)
		if w.lost == nil || !isDeleted(cfg.Socket) {
			socketAt = time.Now()
		} else if time.Since(socketAt) > giveUpAfter {
			return ErrSocketDeleted
		}
		if ctx.Err() == nil {
			w.setLost(err)
		}
	}
	w.running.Wait()
	return nil
}

const lostMessage = "Docker does not answer, retrying: check that it runs and that this user may open its socket"

// setLost records why Docker does not answer, or nil if it does. It logs a change.
func (w *watcher) setLost(err error) {
	if err != nil && w.lost == nil {
		w.log.Warn().Err(err).Msg(lostMessage)
	} else if err == nil && w.lost != nil {
		w.log.Info().Msg("Docker answers again")
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	w.lost = err
}

// watch follows the containers until a request to Docker fails. It subscribes before it lists, so it
// misses no change.
func (w *watcher) watch(ctx context.Context) (err error) {
	if w.docker, err = dialEngine(ctx, w.cfg.Socket); err != nil {
		return err
	}
	streamCtx, fail := context.WithCancelCause(ctx)
	defer fail(nil)
	stream, err := w.docker.get(streamCtx, "/events", map[string][]string{"type": {"container", "network"}}) // also of owners of networks, which have no label
	if err != nil {
		return err
	}
	defer stream.Body.Close()
	events := make(chan event)
	w.running.Go(func() { fail(readEvents(streamCtx, json.NewDecoder(stream.Body), events)) })
	for list := time.After(0); err == nil; {
		select {
		case e := <-events:
			err = w.handle(ctx, e)
		case <-list:
			list, err = time.After(listInterval), w.list(ctx)
		case <-streamCtx.Done():
			err = context.Cause(streamCtx)
		}
	}
	return err
}

func readEvents(ctx context.Context, stream *json.Decoder, events chan<- event) error {
	for {
		var e event
		if err := stream.Decode(&e); err != nil {
			return fmt.Errorf("cannot read Docker events: %w", err)
		}
		select {
		case events <- e:
		case <-ctx.Done():
		}
	}
}

// handle applies an event to its container, and to those that use that container's network.
func (w *watcher) handle(ctx context.Context, e event) (err error) {
	id := e.Actor.ID
	if e.Type == "network" {
		id = e.Actor.Attributes.Container
	}
	action, _, _ := strings.Cut(e.Action, ":")
	for other, c := range w.containers {
		switch {
		case other != id && c.details.networkOwner != id || id == "":
		case action == "die":
			c.stop() // without a request to Docker, because the next container gets its address
			c.problem.Store("")
			loops.Wake(w.changed)
		case action == "kill" && other == id && stops(e.Actor.Attributes.Signal, c.details.Config.StopSignal):
			c.signalledAt = time.Now()
			c.reportHealth()
		case slices.Contains([]string{"start", "health_status", "pause", "unpause", "connect"}, action), action == "disconnect" && !c.isStopped():
			err = errors.Join(err, w.inspect(ctx, other))
		}
	}
	if action == "start" && w.containers[id] == nil {
		return errors.Join(err, w.inspect(ctx, id))
	}
	return err
}

// list forgets the containers that have ended, and inspects all others.
func (w *watcher) list(ctx context.Context) (err error) {
	var all []struct{ ID string }
	if err := w.docker.getJSON(ctx, "/containers/json", map[string][]string{"label": w.cfg.Labels}, &all); err != nil {
		return err
	}
	w.mu.Lock()
	for id, c := range w.containers {
		if !slices.Contains(all, struct{ ID string }{id}) {
			c.stop()
			delete(w.containers, id)
		}
	}
	w.mu.Unlock()
	for _, c := range all {
		err = errors.Join(err, w.inspect(ctx, c.ID))
	}
	if loops.Wake(w.changed); err == nil {
		w.setLost(nil)
	}
	return err
}

// inspect makes the registration of a container match what Docker says about it.
func (w *watcher) inspect(ctx context.Context, id string) error {
	d, err := w.docker.inspect(ctx, id)
	if err != nil {
		return err
	}
	c := w.containers[id]
	if c != nil && c.isCurrent(d) {
		c.details = d
		c.reportHealth()
		return nil
	}
	if c != nil {
		c.stop()
	}
	if (d.State.Status == "running" || d.State.Status == "paused") && isSelected(d.Config.Labels, w.cfg.Labels...) {
		c = w.start(ctx, d, c)
		w.mu.Lock()
		w.containers[id] = c
		w.mu.Unlock()
	}
	return nil
}
