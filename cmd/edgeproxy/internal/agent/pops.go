package agent

import (
	"context"
	"errors"
	"time"

	"github.com/edgeproxy/edgeproxy/api"
)

// pops is the list of POPs that an agent can use. The agent uses one until it fails, then the next.
// It is not safe for concurrent use.
type pops struct {
	clients  []*api.Client
	failedAt []time.Time // time of the last failure of each client
	current  int         // index of the client in use
}

// dialPOPs returns clients for the admin APIs of cfg. It sends nothing.
func dialPOPs(cfg Config) (p pops, err error) {
	if len(cfg.POPs) == 0 {
		return p, errors.New("no POP address given: the agent needs at least one")
	}
	for _, addr := range cfg.POPs {
		c, err := cfg.Dial(addr)
		if err != nil {
			return p, err
		}
		p.clients, p.failedAt = append(p.clients, c), append(p.failedAt, time.Time{})
	}
	return p, nil
}

func (p *pops) close() {
	for _, c := range p.clients {
		c.Close()
	}
}

// tryInTurn is tryFromCurrent, but starts with an earlier POP in the list if that failed more than retryPreferredAfter ago.
func (p *pops) tryInTurn(ctx context.Context, timeout time.Duration, request func(context.Context, *api.Client) error) error {
	for i := range p.current {
		if time.Since(p.failedAt[i]) > retryPreferredAfter {
			p.current = i
			break
		}
	}
	return p.tryFromCurrent(ctx, timeout, request)
}

// tryFromCurrent calls request with one POP after the other until one responds, and returns the error of the
// last call. It starts with the POP that responded last. Each POP has the given timeout.
func (p *pops) tryFromCurrent(ctx context.Context, timeout time.Duration, request func(context.Context, *api.Client) error) (err error) {
	for range p.clients {
		i := p.current
		requestCtx, cancel := context.WithTimeout(ctx, timeout)
		err = request(requestCtx, p.clients[i])
		timedOut := requestCtx.Err() != nil
		cancel()
		if err == nil || !timedOut && isAnswer(err) || ctx.Err() != nil {
			return err
		}
		p.failedAt[i], p.current = time.Now(), (i+1)%len(p.clients)
	}
	return err
}

// isAnswer reports whether err is a valid answer that every other POP would give too.
func isAnswer(err error) bool {
	return isPermanent(err) || errors.Is(err, api.ErrNotFound)
}
