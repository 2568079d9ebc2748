// Package containers registers the Docker containers of a machine as backends, by their labels.
//
//	err := containers.Run(ctx, containers.Config{Agent: defaults, Socket: "/var/run/docker.sock"}, log)
//
// Each container has its own agent.Agent. Labels only make backends, never services. While Docker does not
// answer, all registrations stay.
package containers

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/edgeproxy/edgeproxy/agent"
	"github.com/edgeproxy/edgeproxy/api"
	"github.com/rs/zerolog"
)

const (
	listInterval   = 30 * time.Second // events can get lost
	reconnectDelay = 500 * time.Millisecond
)

// Config configures Run.
type Config struct {
	Agent  agent.Config // defaults for all containers; its backend's ID is the name of the machine
	Socket string       // path of Docker's socket
	Labels []string     // key or key=value; only containers with all of them are registered
}

type watcher struct {
	cfg        Config
	log        zerolog.Logger
	docker     *engine
	containers map[string]*container // by Docker's ID
	running    sync.WaitGroup
	failed     bool // Docker does not answer, and that is logged
}

// Run keeps the containers registered until ctx ends, and then unregisters them. It only returns an error
// if the address of a POP or the token is invalid.
func Run(ctx context.Context, cfg Config, log zerolog.Logger) error {
	for _, pop := range cfg.Agent.POPs {
		if _, err := api.Dial(pop, cfg.Agent.Token); err != nil { // does not connect
			return err
		}
	}
	cfg.Labels = append([]string{"edgeproxy.app"}, cfg.Labels...)
	w := &watcher{cfg: cfg, log: log, containers: map[string]*container{}}
	defer w.running.Wait()
	for delay := time.Duration(0); sleep(ctx, delay); delay = reconnectDelay {
		if err := w.watch(ctx); ctx.Err() == nil && !w.failed {
			w.failed = true
			log.Warn().Err(err).Msg("Docker does not answer, retrying: check that it runs and that this user may open its socket")
		}
	}
	return nil
}

// watch follows the containers until a request to Docker fails. It subscribes before it lists, so it
// misses no change.
func (w *watcher) watch(ctx context.Context) (err error) {
	if w.docker, err = dialEngine(ctx, w.cfg.Socket); err != nil {
		return err
	}
	streamCtx, fail := context.WithCancelCause(ctx)
	defer fail(nil)
	stream, err := w.docker.get(streamCtx, "/events", map[string][]string{"type": {"container"}, "label": w.cfg.Labels})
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

func (w *watcher) handle(ctx context.Context, e event) error {
	c := w.containers[e.Actor.ID]
	switch action, _, _ := strings.Cut(e.Action, ":"); {
	case action == "die" && c != nil:
		c.stop() // without a request to Docker, because the next container gets its address
	case action == "kill" && c != nil && stops(e.Actor.Attributes.Signal, c.details.Config.StopSignal):
		c.signalledAt = time.Now()
		c.reportHealth()
	case action == "start", action == "health_status", action == "pause", action == "unpause":
		return w.inspect(ctx, e.Actor.ID)
	}
	return nil
}

// list forgets the containers that have ended, and inspects all others.
func (w *watcher) list(ctx context.Context) (err error) {
	var all []struct{ ID string }
	if err := w.docker.getJSON(ctx, "/containers/json", map[string][]string{"label": w.cfg.Labels}, &all); err != nil {
		return err
	}
	for id, c := range w.containers {
		if !slices.Contains(all, struct{ ID string }{id}) {
			c.stop()
			delete(w.containers, id)
		}
	}
	for _, c := range all {
		err = errors.Join(err, w.inspect(ctx, c.ID))
	}
	if err == nil && w.failed {
		w.failed = false
		w.log.Info().Msg("Docker answers again")
	}
	return err
}

// inspect makes the registration of a container match what Docker says about it.
func (w *watcher) inspect(ctx context.Context, id string) error {
	var d details
	if err := w.docker.getJSON(ctx, "/containers/"+id+"/json", nil, &d); err != nil && !errors.Is(err, errNotFound) {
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
	if d.State.Status == "running" || d.State.Status == "paused" {
		w.containers[id] = w.start(ctx, d, c)
	}
	return nil
}

// sleep waits for the duration d. It returns false if ctx ends first.
func sleep(ctx context.Context, d time.Duration) bool {
	select {
	case <-ctx.Done():
	case <-time.After(d):
	}
	return ctx.Err() == nil
}
