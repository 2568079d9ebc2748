package lab

import (
	"context"
	"fmt"
	"regexp"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/api"
	"github.com/edgeproxy/edgeproxy/internal/loops"
	"github.com/edgeproxy/edgeproxy/internal/testkit/needs"
	"github.com/rs/zerolog"
)

// openLab is a lab that runs until the end of a test.
type openLab struct {
	keys chan Step

	mu         sync.Mutex
	table, log string
}

func startLab(t *testing.T) *openLab {
	l := &openLab{keys: make(chan Step, 1)}
	show := func(r *Report) {
		l.mu.Lock()
		defer l.mu.Unlock()
		l.table = r.Table()
	}
	var running sync.WaitGroup
	t.Cleanup(running.Wait)
	running.Go(func() {
		if _, err := Run(t.Context(), Config{Keys: l.keys, Users: 5, Show: show, Log: zerolog.New(l).Level(zerolog.InfoLevel)}); err != nil {
			t.Error(err)
		}
	})
	return l
}

func (l *openLab) Write(line []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.log += string(line)
	return len(line), nil
}

func (l *openLab) output() (table, log string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.table, l.log
}

// waitForPage waits until the table names the page and the database of a POP, and returns a client of that page.
func (l *openLab) waitForPage(t *testing.T, pop string) *api.Client {
	t.Helper()
	pattern := regexp.MustCompile(`http://(127\.0\.0\.1:\d+) or\s.*(/` + dirPrefix + `\d+/` + pop + `/routing\.db)\n`)
	var found []string
	eventually(t, func() error {
		table, _ := l.output()
		if found = pattern.FindStringSubmatch(table); found == nil {
			return fmt.Errorf("want %s in:\n%s", pattern, table)
		}
		return nil
	})
	page, err := api.Dial(found[1], "")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { page.Close() })
	if st, err := page.Status(t.Context()); err != nil || st.Node != pop || !strings.HasSuffix(st.DB, found[2]) {
		t.Fatalf("%q is the page of %q with the database %q: %v", found[0], st.Node, st.DB, err)
	}
	return page
}

func eventually(t *testing.T, check func() error) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), 4*maxWait)
	defer cancel()
	for err := check(); err != nil; err = check() {
		if !loops.Sleep(ctx, 20*time.Millisecond) {
			t.Fatal(err)
		}
	}
}

// pageProblem returns something that the web page shows as a problem, or nil.
func pageProblem(ctx context.Context, page *api.Client) error {
	st, err := page.Status(ctx)
	if err != nil {
		return err
	}
	if len(st.Warnings) > 0 {
		return fmt.Errorf("the page warns: %+v", st.Warnings)
	}
	list, err := page.Backends(ctx)
	for _, b := range list.Backends {
		if b.State != "up" {
			return fmt.Errorf("backend %s is %s", b.ID, b.State)
		}
	}
	return err
}

func TestNewLabHasNoProblemAndLeavesPort80Alone(t *testing.T) {
	needs.Slow(t)
	t.Parallel()
	l := startLab(t)
	page := l.waitForPage(t, "pop-sa")
	eventually(t, func() error {
		if _, log := l.output(); strings.Count(log, "listening for a service") < 3 {
			return fmt.Errorf("not every POP serves the website:\n%s", log)
		}
		return pageProblem(t.Context(), page)
	})
	if _, log := l.output(); strings.Contains(log, "redirect") { // as root a success, or else a fault
		t.Errorf("a POP wants the port for plain HTTP:\n%s", log)
	}
}

func TestTableNamesThePageOfAConnectedPOP(t *testing.T) {
	needs.Declare(t, needs.Time)
	l := startLab(t)
	first := l.waitForPage(t, "pop-sa")
	l.keys <- Step{Verb: "cut", Args: []string{"pop-sa"}}
	l.waitForPage(t, "pop-us")
	if _, err := first.Status(t.Context()); err != nil {
		t.Errorf("the page of the POP that is cut off: %v", err)
	}
	l.keys <- Step{Verb: "heal"}
	l.waitForPage(t, "pop-sa")
	eventually(t, func() error { return pageProblem(t.Context(), first) })
}
