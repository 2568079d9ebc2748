package connections

import (
	"context"

	"github.com/edgeproxy/edgeproxy/api"
)

// Purges knows which purges this POP has applied.
type Purges interface {
	// AwaitAny waits until one of the purges with these ids is applied. It returns false if ctx ends first.
	AwaitAny(ctx context.Context, ids []string) bool
}

// PurgedAt returns the other POPs that have applied one of these purges, or do so while they are asked.
func (c *Connections) PurgedAt(ctx context.Context, ids []string) (pops []string) {
	answers, _ := c.ask(ctx, request{Purges: ids, Query: api.ConnectionQuery{Backend: "\x00"}}) // as in Traffic
	for _, a := range answers {
		if a.Purged {
			pops = append(pops, a.peer)
		}
	}
	return pops
}

func (c *Connections) purgedHere(ctx context.Context, ids []string) bool {
	ctx, cancel := context.WithTimeout(ctx, answerTimeout/2)
	defer cancel()
	return c.purges.AwaitAny(ctx, ids)
}
