package deploy

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/edgeproxy/edgeproxy/api"
	"github.com/edgeproxy/edgeproxy/internal/loops"
	"github.com/edgeproxy/edgeproxy/mesh"
)

const (
	pollInterval     = 500 * time.Millisecond
	progressInterval = 5 * time.Second // between two lines about the same step
)

// poll calls look until it returns neither a pending text nor an error, for up to r.Wait. It also repeats after most
// errors, so that a run outlasts a restart of its POP. goal completes the words "waiting for".
func (r *run) poll(ctx context.Context, goal string, look func() (pending string, err error)) error {
	deadline := time.Now().Add(r.Wait)
	for {
		pending, err := look()
		switch {
		case err != nil && isLasting(err):
			return err
		case err != nil:
			pending = err.Error()
		case pending == "":
			return nil
		}
		if time.Now().After(deadline) {
			return fmt.Errorf("waited %s in vain for %s: %s", r.Wait, goal, pending)
		}
		withoutRemedy, _, _ := strings.Cut(pending, "; ")
		r.progress.update(goal, fmt.Sprintf("waiting for %s: %s", goal, withoutRemedy))
		if !loops.Sleep(ctx, pollInterval) {
			return ctx.Err()
		}
	}
}

// retry is poll for a request that only needs a response.
func (r *run) retry(ctx context.Context, request func() error) error {
	return r.poll(ctx, "the API", func() (string, error) { return "", request() })
}

// isLasting reports whether the same request would fail again.
func isLasting(err error) bool {
	isRefusal := errors.Is(err, api.ErrToken) || errors.Is(err, api.ErrForbidden) || errors.Is(err, api.ErrExists) || errors.As(err, new(*mesh.FieldError))
	return isRefusal || errors.Is(err, errOvertaken) || errors.Is(err, errInterfered)
}

// progress prints whole lines, which suit a terminal and the log of a pipeline alike.
type progress struct {
	print     func(line string)
	step      string // of the last update
	printedAt time.Time
}

func (p *progress) say(line string) {
	p.step = ""
	p.print(line)
}

// update prints the state of a step when that begins, and then from time to time.
func (p *progress) update(step, line string) {
	if step == p.step && time.Since(p.printedAt) < progressInterval {
		return
	}
	p.step, p.printedAt = step, time.Now()
	p.print(line)
}
