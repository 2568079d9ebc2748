package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"os/signal"
	"slices"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/edgeproxy/edgeproxy/cmd/edgeproxy/internal/lab"
	"github.com/rs/zerolog"
	"github.com/spf13/cobra"
)

func newLab(c *cli) *cobra.Command {
	l := &labRun{cli: c}
	cmd := &cobra.Command{
		Use:   "lab",
		Short: "Run a demo mesh on this machine",
		Long: `Runs a mesh of three POPs in one process, with backends, a web app and clients
from all continents. It causes faults, and checks that the clients are still
served. It listens only on 127.0.0.1; the clients send their public addresses
in a PROXY header.

The lab shows the address of a POP's web page and the path of its routing.db.
Open them while it runs. If you change rows there, the lab's checks can fail.

On a terminal, you choose the steps with keys. With --duration or --json, or in
a pipe, the lab runs as many of these steps as fit: kill, rush, cut, weight,
drain, join, maintain and break. --script takes your own steps, or a file of
them, one per line or separated by commas. Omitted arguments are chosen at
random (see --seed):

` + lab.ScriptHelp() + `
The databases are in a temporary directory, which is removed at the end. If a
lab is killed, the next lab removes its files. Ctrl-C stops the lab cleanly and
prints the report so far. Exit codes: 0 every invariant held, 1 an invariant
was violated or the lab failed, 2 invalid usage.`,
		Example: `  edgeproxy lab
  edgeproxy lab --duration 20s --json
  edgeproxy lab --script rush,break,cut,heal
  edgeproxy lab --pops 4 --backends 12 --users 80 --seed 7 --duration 1m`,
		Args: checkArgs(),
		RunE: func(cmd *cobra.Command, _ []string) error { return l.run(cmd) },
	}
	f := cmd.Flags()
	f.DurationVar(&l.cfg.Duration, "duration", 20*time.Second, "how long the lab sends test traffic; a slow step of the scenario can extend this time")
	f.IntVar(&l.cfg.POPs, "pops", 3, "number of POPs at the start")
	f.IntVar(&l.cfg.Backends, "backends", 9, "number of backends at the start")
	f.IntVar(&l.cfg.Users, "users", 40, "number of concurrent client connections")
	f.Uint64Var(&l.cfg.Seed, "seed", 0, "seed for the lab's random choices; 0 picks a new seed and prints it")
	f.StringVar(&l.script, "script", "", "steps for the lab (such as kill or cut), or a file of steps, to run instead of the default scenario")
	l.addJSON(f)
	return cmd
}

// labRun is one run of the command.
type labRun struct {
	*cli
	cfg    lab.Config
	script string

	screen *screen // nil: in a pipe, or beside JSON

	mu        sync.Mutex
	outputErr error    // first error of the output, such as a closed pipe
	recent    []string // latest events, shown below the table
}

func (l *labRun) run(cmd *cobra.Command) (err error) {
	ctx, stop := signal.NotifyContext(cmd.Context(), syscall.SIGINT, syscall.SIGTERM, syscall.SIGHUP)
	defer stop()
	asked := cmd.Flags().Changed("duration")
	if err := l.configure(asked); err != nil {
		return err
	}
	// A closed pipe ends the lab in order, not by SIGPIPE.
	signal.Ignore(syscall.SIGPIPE)
	l.cfg.Log = l.newLogger(l.stderr, "auto").Level(zerolog.ErrorLevel)
	l.cfg.Say = func(at time.Duration, line string) {
		l.printEvent(stop, fmt.Sprintf("%6.2fs  %s\n", at.Seconds(), line))
	}
	l.cfg.Show = l.ticker(stop)
	leave := func() error { return nil }
	if out, is := l.stdout.(*os.File); is && isTerminal(out) && !l.json {
		if leave, err = l.showOnScreen(ctx, stop, cmd.InOrStdin(), out, asked); err != nil {
			return err
		}
	}
	report, err := lab.Run(ctx, l.cfg)
	err = errors.Join(err, leave())
	if report == nil {
		return err
	}
	return errors.Join(err, l.finish(report))
}

// showOnScreen shows the lab on a terminal. Without --duration and --script, keys choose the steps.
// The caller must call leave.
func (l *labRun) showOnScreen(ctx context.Context, stop func(), in any, out *os.File, asked bool) (leave func() error, err error) {
	if l.screen, err = openScreen(in, out); err != nil {
		return nil, err
	}
	l.cfg.Show = func(r *lab.Report) { l.draw(stop, r) }
	var steps chan lab.Step
	if l.screen.keys != nil && l.script == "" && !asked {
		steps = make(chan lab.Step, 4) // keys that are pressed while a step is played
		l.cfg.Duration, l.cfg.Keys = 0, steps
	}
	end := l.readKeys(ctx, stop, steps)
	return func() error {
		end()
		return l.screen.close()
	}, nil
}

// configure checks the flags and reads the script.
func (l *labRun) configure(asked bool) error {
	if l.cfg.Duration <= 0 || l.cfg.Users <= 0 || l.cfg.POPs <= 0 || l.cfg.Backends <= 0 {
		return usagef("--duration, --users, --pops and --backends must be above 0") // package lab takes 0 for its default
	}
	if err := l.cfg.Validate(); err != nil {
		return usageError{err}
	}
	if l.script == "" {
		return nil
	}
	if !asked {
		l.cfg.Duration = 0 // as long as the script takes
	}
	text := l.script
	body, err := os.ReadFile(l.script)
	switch {
	case err == nil:
		text = string(body)
	case !errors.Is(err, fs.ErrNotExist) && !errors.Is(err, syscall.ENAMETOOLONG):
		return fmt.Errorf("cannot read the --script file: %w", err)
	}
	if l.cfg.Script, err = lab.ParseScript(text); err != nil {
		return usagef("--script %q: %w", l.script, err)
	}
	return nil
}

// finish prints the report.
func (l *labRun) finish(r *lab.Report) error {
	err := l.outputErr
	if err == nil {
		err = l.printText(r, l.reportText(r))
	}
	if err == nil && !r.OK() {
		// On a terminal the error is the last line, so it repeats the verdict.
		passed := slices.DeleteFunc(slices.Clone(r.Invariants), func(i lab.Invariant) bool { return !i.OK })
		err = fmt.Errorf("lab: only %d of %d checks passed; see the report", len(passed), len(r.Invariants))
	}
	return err
}

// reportText returns the last report. On a terminal its long lines are folded; a pipe gets them whole.
func (l *labRun) reportText(r *lab.Report) string {
	text := r.Table() + r.Verdicts()
	if l.screen == nil {
		return text
	}
	width, _ := l.screen.size()
	return strings.Join(foldLines(text, width), "\n") + "\n"
}

// printEvent prints what happens: below the table on a terminal, as lines in a pipe, on stderr beside JSON.
func (l *labRun) printEvent(stop func(), line string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.screen == nil {
		l.writeLocked(stop, line)
		return
	}
	const most = 8
	l.recent = append(l.recent, line)
	l.recent = l.recent[max(0, len(l.recent)-most):]
}

func (l *labRun) writeLocked(stop func(), text string) {
	if l.outputErr != nil {
		return
	}
	to := l.stdout
	if l.json {
		to = l.stderr
	}
	if _, l.outputErr = io.WriteString(to, text); l.outputErr != nil {
		stop()
	}
}

// ticker returns a function that prints the progress once a second.
func (l *labRun) ticker(stop func()) func(*lab.Report) {
	next := 1.0
	return func(r *lab.Report) {
		if r.Seconds < next {
			return
		}
		next = float64(int(r.Seconds)) + 1
		line := fmt.Sprintf("%6.2fs  %d served, %d failed; added latency p50 %.2f ms; replication p50 %.1f ms\n",
			r.Seconds, r.Connections, r.Failed, r.Added.P50, r.Propagation.P50)
		l.printEvent(stop, line)
	}
}

// draw shows the table, the latest events, and the keys.
func (l *labRun) draw(stop func(), r *lab.Report) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.outputErr != nil {
		return
	}
	keys := ""
	if l.cfg.Keys != nil {
		keys = keyHelp
	}
	width, height := l.screen.size()
	lines := layOutLab(*r, strings.Join(l.recent, ""), keys, width, height)
	if l.outputErr = l.screen.draw(lines); l.outputErr != nil {
		stop()
	}
}

// layOutLab returns the lines of the screen. A small one gets no empty lines, and a shorter table.
func layOutLab(r lab.Report, events, keys string, width, height int) []string {
	const minEventLines = 4
	top, bottom := foldLines(r.Table()+"\n", width), foldLines("\n"+keys, width)
	if len(top)+2*minEventLines+len(bottom) > height {
		bottom = foldLines(keys, width)
		top = shortLabTable(r, width, max(0, height-len(bottom)-minEventLines))
	}
	middle := make([]string, max(0, height-len(top)-len(bottom))) // so that the keys stay in their place
	copy(middle, latestEvents(events, width, len(middle)))
	return slices.Concat(top, middle, bottom)
}

// shortLabTable returns the table without the regions of the clients. If it is still too high, it leaves
// out backends that are up. Those of rush and break stay, because they are not in r.Backends.
func shortLabTable(r lab.Report, width, height int) []string {
	all := r.Backends
	render := func() []string {
		table, _, _ := strings.Cut(r.Table(), "\n\nCLIENT")
		if hidden := len(all) - len(r.Backends); hidden > 0 {
			table += fmt.Sprintf("\n  and %d more backends that are up", hidden)
		}
		return foldLines(strings.ReplaceAll(table, "\n\n", "\n"), width)
	}
	lines := render()
	for i, b := range slices.Backward(all) {
		if len(lines) > height && b.State == "up" {
			r.Backends = slices.Concat(r.Backends[:i], r.Backends[i+1:])
			lines = render()
		}
	}
	return lines[:min(len(lines), height)]
}

// latestEvents returns the lines of the latest events that fit whole, or else the start of the last event.
func latestEvents(events string, width, height int) (lines []string) {
	for _, event := range slices.Backward(slices.Collect(strings.Lines(events))) {
		folded := foldLines(event, width)
		if len(lines) > 0 && len(folded)+len(lines) > height {
			break
		}
		lines = append(folded, lines...)
	}
	return lines[:min(len(lines), height)]
}

// foldLines returns the lines of a text, without their ends. One that is too wide continues on indented lines.
func foldLines(text string, width int) (lines []string) {
	for line := range strings.Lines(text) {
		first, rest, _ := strings.Cut(wrap("", strings.TrimSuffix(line, "\n"), width), "\n")
		lines = append(lines, first)
		rest = strings.ReplaceAll(strings.TrimSpace(rest), "\n", " ")
		for continued := range strings.Lines(wrap("         ", rest, width)) {
			lines = append(lines, strings.TrimSuffix(continued, "\n"))
		}
	}
	return lines
}
