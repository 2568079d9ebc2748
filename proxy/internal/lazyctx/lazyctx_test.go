package lazyctx_test

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"testing"
	"testing/synctest"

	"github.com/edgeproxy/edgeproxy/proxy/internal/lazyctx"
)

var errFirst, errSecond = errors.New("first"), errors.New("second")

type key struct{}

// implementation is package context or package lazyctx.
type implementation struct {
	withCancelCause func(context.Context) (context.Context, context.CancelCauseFunc)
	afterFunc       func(context.Context, func()) func() bool
}

// The steps of a script.
const (
	cancelFirst = iota
	cancelSecond
	endParent
	addFunc
	stopFunc
	addChild
	observe
	kindsOfStep
)

// play runs a script, and returns all that a user of the context has seen.
func (impl implementation) play(script []int) (seen string) {
	parent, cancelParent := context.WithCancel(context.WithValue(context.Background(), key{}, "value"))
	defer cancelParent()
	ctx, cancel := impl.withCancelCause(parent)
	var calls atomic.Int32
	stop, child := func() bool { return false }, context.Background()
	for _, step := range append(script, observe) {
		switch step {
		case cancelFirst:
			cancel(errFirst)
		case cancelSecond:
			cancel(errSecond)
		case endParent:
			cancelParent()
		case addFunc:
			stop = impl.afterFunc(ctx, func() { calls.Add(1) })
		case stopFunc:
			seen += fmt.Sprintln(stop())
		case addChild:
			var cancelChild context.CancelFunc
			child, cancelChild = context.WithCancel(ctx)
			defer cancelChild()
		case observe:
			seen += fmt.Sprintln(isDone(ctx), context.Cause(ctx), ctx.Value(key{}))
		}
		synctest.Wait()
		seen += fmt.Sprintln(ctx.Err(), calls.Load(), context.Cause(child))
	}
	return seen
}

func isDone(ctx context.Context) bool {
	select {
	case <-ctx.Done():
		return true
	default:
		return false
	}
}

func TestEachScriptOfFourStepsEndsAsWithPackageContext(t *testing.T) {
	const n = kindsOfStep
	synctest.Test(t, func(t *testing.T) {
		for i := range n * n * n * n {
			script := []int{i % n, i / n % n, i / n / n % n, i / n / n / n}
			want := implementation{context.WithCancelCause, context.AfterFunc}.play(script)
			got := implementation{lazyctx.WithCancelCause, lazyctx.AfterFunc}.play(script)
			if got != want {
				t.Fatalf("after the steps %v, the user has seen\n%swant\n%s", script, got, want)
			}
		}
	})
}
