package connections

import (
	"context"
	"encoding/json"
	"fmt"
	"net/url"
	"slices"
	"time"

	"github.com/edgeproxy/edgeproxy/api"
	"github.com/edgeproxy/edgeproxy/gossip"
	"github.com/edgeproxy/edgeproxy/gossip/poplist"
	"github.com/edgeproxy/edgeproxy/gossip/questions"
	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/proxy/requestlog"
)

// maxRequestsAnswer leaves room for the rest of a message.
const maxRequestsAnswer = gossip.MaxNoteBody - 1<<10

// Requests carries out api.Client.Requests.
func (c *Connections) Requests(ctx context.Context, q *requestlog.Query) (api.Requests, error) {
	peers := c.peersNamed(q.POP)
	withSelf := q.POP == "" || q.POP == c.self
	if !withSelf && len(peers) == 0 {
		return api.Requests{}, &mesh.FieldError{Field: "pop", Message: fmt.Sprintf(`the mesh has no POP %+.80q: "edgeproxy pop list" has the names`, q.POP)}
	}
	answers, silent := c.askRequests(ctx, peers, q.ForPeers().Encode())
	var parts []requestlog.Result
	if withSelf {
		search := func(ctx context.Context) (requestlog.Result, error) {
			return c.server.RequestLog().Search(ctx, c.self, q)
		}
		if parts = ownPart(ctx, search); parts == nil {
			silent = append(silent, c.self)
		}
	}
	for peer, a := range answers {
		if a == nil { // the answer lacks the result
			silent = append(silent, peer)
		} else {
			parts = append(parts, *a)
		}
	}
	found := requestlog.Merge(q, parts)
	found.Silent = slices.Sorted(slices.Values(silent))
	if q.By == "country" {
		setNearestPOPs(found.Sums, c.peers.POPs())
	}
	return found, nil
}

// ownPart returns this POP's part of the result, or nil if that takes longer than other POPs may, as with a disk that hangs.
func ownPart[T any](ctx context.Context, search func(context.Context) (T, error)) []T {
	ctx, cancel := context.WithTimeout(ctx, questions.Timeout)
	defer cancel()
	found := make(chan T, 1)
	go func() {
		if own, err := search(ctx); err == nil {
			found <- own
		}
	}()
	select {
	case own := <-found:
		return []T{own}
	case <-ctx.Done():
		return nil
	}
}

// peersNamed returns the other POPs. only is "", or the name of one.
func (c *Connections) peersNamed(only string) []poplist.POP {
	list := c.peers.POPs()
	all := slices.Clone(list.Peers)
	for _, name := range list.Missing {
		all = append(all, poplist.POP{Name: name})
	}
	return slices.DeleteFunc(all, func(p poplist.POP) bool { return only != "" && only != p.Name })
}

// answerRequests returns this POP's part of the result for another POP, cut to the size of a message.
func (c *Connections) answerRequests(ctx context.Context, _, parameters string) (*requestlog.Result, error) {
	values, err := url.ParseQuery(parameters)
	if err != nil {
		return nil, err
	}
	q, err := requestlog.ParseQuery(values, time.Now())
	if err != nil {
		return nil, err
	}
	part, err := c.server.RequestLog().Search(ctx, c.self, q)
	for ; err == nil; part.Halve() {
		if body, err := json.Marshal(part); err != nil || len(body) <= maxRequestsAnswer {
			return &part, err
		}
	}
	return nil, err
}
