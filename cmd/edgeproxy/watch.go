package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os/signal"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/edgeproxy/edgeproxy/api"
	"github.com/edgeproxy/edgeproxy/internal/human"
	"github.com/edgeproxy/edgeproxy/internal/loops"
	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/spf13/cobra"
)

// Time until the next attempt after the connection broke: the first, and the longest. It doubles
// until an event comes.
const (
	minWatchRetry = 250 * time.Millisecond
	maxWatchRetry = 10 * time.Second
)

// watchRun is one run of the command.
type watchRun struct {
	*target
	from       string
	filter     api.WatchFilter
	lastStates map[string]map[string]json.RawMessage // last state by kind/key, for the output to people
}

func newWatch(c *cli) *cobra.Command {
	w := &watchRun{target: &target{cli: c}, lastStates: map[string]map[string]json.RawMessage{}}
	cmd := &cobra.Command{
		Use:        "watch",
		GroupID:    groupAsk,
		SuggestFor: []string{"events", "follow", "tail", "changes"},
		Short:      "Watch changes in the mesh",
		Long: `Prints changes of backends, services, health, POPs and warnings as one POP sees
them, one per line, until Ctrl-C. It first prints the current state, then each
change. If the connection breaks, it reconnects and resumes after the last
printed event. For changes that it missed, it prints only the latest state.

  +  exists or was added      ~  changed      -  removed

With --json it prints the raw events (docs/reference/watch.md). --from ID
resumes after that event. --from now prints only new changes.` + runningHelp,
		Example: `  edgeproxy watch
  edgeproxy watch --kind health,member --from now
  edgeproxy watch --app myapp --json > events.ndjson`,
		Args: checkArgs(),
		RunE: func(cmd *cobra.Command, _ []string) error {
			find := func() (*popClient, error) { return w.findChecked(cmd) }
			r, err := find()
			if err != nil {
				return err
			}
			ctx, stop := signal.NotifyContext(cmd.Context(), syscall.SIGINT, syscall.SIGTERM, syscall.SIGHUP)
			defer stop()
			return w.follow(ctx, r, find)
		},
	}
	w.addRunningFlags(cmd.Flags())
	cmd.Flags().StringSliceVar(&w.filter.Kinds, "kind", nil, "show only these `kinds` of events: backend, service, health, member, warning (default all)")
	cmd.Flags().StringVar(&w.filter.App, "app", "", "show only events of the app with this `name`")
	cmd.Flags().StringVar(&w.from, "from", "", "resume after the event with this `id`; \"now\" shows only new changes")
	return cmd
}

// follow prints events until ctx ends or the POP refuses. After the connection broke it calls find
// again, because the POP may have a new address.
func (w *watchRun) follow(ctx context.Context, pop *popClient, find func() (*popClient, error)) error {
	defer func() { pop.Close() }()
	var failed error // of printing
	for wait := minWatchRetry; ; {
		err := pop.Watch(ctx, w.from, w.filter, func(e api.Event) error {
			wait = minWatchRetry
			failed = w.print(e)
			w.from = e.ID
			return failed
		})
		switch {
		case ctx.Err() != nil:
			return nil
		case failed != nil:
			return failed
		case errors.As(err, new(*mesh.FieldError)):
			return withFlagName(err)
		case err == nil:
			w.cli.printStderr(fmt.Sprintf("the event stream ended; trying again in %s", wait))
		case !errors.Is(err, api.ErrUnreachable) && !errors.Is(err, api.ErrUnavailable):
			return err
		default:
			w.cli.printStderr(fmt.Sprintf("%v; trying again in %s", err, wait))
		}
		if !loops.Sleep(ctx, wait) {
			return nil
		}
		wait = loops.NextBackoff(wait, minWatchRetry, maxWatchRetry)
		if again, err := find(); err == nil {
			pop.Close()
			pop = again
		}
	}
}

func (w *watchRun) print(e api.Event) error {
	if w.cli.json {
		return w.cli.printJSONLine(e)
	}
	at := time.Now().UTC().Format(human.ClockLayout) + "  "
	switch e.Type {
	case "reset":
		w.lastStates = map[string]map[string]json.RawMessage{}
		return w.cli.print(at + w.paint("reset, the full state follows: "+e.Reason, yellow))
	case "lag":
		return w.cli.print(at + w.paint("the output is read too slowly: "+plural(e.Missed, "change")+" skipped", yellow))
	case "ready":
		return w.cli.print(at + w.paint("end of the current state; waiting for changes", 0))
	case "end":
		return w.cli.print(at + w.paint("end of the event stream: "+e.Reason, yellow))
	case "delete":
		delete(w.lastStates, e.Kind+"/"+e.Key)
		return w.cli.print(at + w.paint(fmt.Sprintf("- %-7s %s", e.Kind, e.Key), red))
	case "change":
		return w.cli.print(at + w.describeChange(e))
	}
	return nil // a heartbeat, or an event of a newer version
}

func (w *watchRun) paint(text string, c colour) string {
	return colourText(printable(text), c, w.cli.hasColours(w.cli.stdout)) + "\n"
}

// describeChange returns a line about a state: all fields if the object is new, else those that changed.
func (w *watchRun) describeChange(e api.Event) string {
	var state map[string]json.RawMessage
	_ = json.Unmarshal(e.State, &state) // an invalid state only makes the line shorter
	name := e.Kind + "/" + e.Key
	old, known := w.lastStates[name]
	w.lastStates[name] = state
	sign, paint := "+", green
	if known {
		sign, paint = "~", yellow
	}
	var parts []string
	for _, field := range sortedFields(state, old) {
		now, before := formatJSON(state[field]), formatJSON(old[field])
		switch {
		case field == "id" || field == "name" || field == "tags" && !known:
		case !known && now != "":
			parts = append(parts, field+"="+now)
		case known && now != before && before == "":
			parts = append(parts, field+"="+now)
		case known && now != before:
			parts = append(parts, field+" "+before+" -> "+now)
		}
	}
	if down := string(state["down"]); down == "true" || string(state["status"]) == `"failed"` {
		paint = red
	}
	return w.paint(fmt.Sprintf("%s %-7s %s  %s", sign, e.Kind, e.Key, strings.Join(parts, " ")), paint)
}

func sortedFields(maps ...map[string]json.RawMessage) (fields []string) {
	for _, m := range maps {
		for field := range m {
			if !slices.Contains(fields, field) {
				fields = append(fields, field)
			}
		}
	}
	slices.Sort(fields)
	return fields
}

// formatJSON returns a JSON value as a person writes it: text without quotes, everything else as JSON. It
// returns "" for null, "" and [].
func formatJSON(v json.RawMessage) string {
	var text string
	switch {
	case len(v) == 0 || string(v) == "null" || string(v) == "[]":
		return ""
	case json.Unmarshal(v, &text) == nil:
		return text
	}
	return string(v)
}
