package connections

import (
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"net/url"
	"slices"
	"time"

	"github.com/edgeproxy/edgeproxy/api"
	"github.com/edgeproxy/edgeproxy/gossip"
	"github.com/edgeproxy/edgeproxy/internal/requests"
	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/node/internal/members/poplist"
	"github.com/edgeproxy/edgeproxy/node/internal/members/questions"
)

// maxRequestsAnswer leaves room for the rest of a message.
const maxRequestsAnswer = gossip.MaxNoteBody - 1<<10

// Requests implements api.RequestSource.
func (c *Connections) Requests(ctx context.Context, q *requests.Query) (api.Requests, error) {
	needed := poplist.Requests
	if q.NeedsMonth() {
		needed = poplist.Month
	}
	peers, outdated := c.peersWith(needed, q.POP)
	withSelf := q.POP == "" || q.POP == c.self
	if !withSelf && len(peers)+len(outdated) == 0 {
		return api.Requests{}, &mesh.FieldError{Field: "pop", Message: fmt.Sprintf(`the mesh has no POP %+.80q: "edgeproxy pop list" has the names`, q.POP)}
	}
	answers, silent := c.askEachVersion(ctx, peers, q)
	var parts []requests.Result
	if withSelf {
		search := func(ctx context.Context) (requests.Result, error) {
			return c.server.RequestLog().Search(ctx, c.self, q)
		}
		if parts = ownPart(ctx, search); parts == nil {
			silent = append(silent, c.self)
		}
	}
	for peer, a := range answers {
		if a == nil { // it was rolled back a moment ago
			outdated = append(outdated, peer)
		} else {
			parts = append(parts, *a)
		}
	}
	found := requests.Merge(q, parts)
	found.Silent, found.Outdated = slices.Sorted(slices.Values(silent)), slices.Sorted(slices.Values(outdated))
	if q.By == "country" {
		setNearestPOPs(found.Sums, c.peers.POPs())
	}
	return found, nil
}

// askEachVersion asks the POPs before 0.6 apart from the others, because they reject unknown parameters.
func (c *Connections) askEachVersion(ctx context.Context, peers []poplist.POP, q *requests.Query) (map[string]*api.Requests, []string) {
	byAbility := map[bool][]poplist.POP{}
	for _, p := range peers {
		byAbility[p.Can(poplist.Month)] = append(byAbility[p.Can(poplist.Month)], p)
	}
	answers, silent := c.askRequests(ctx, byAbility[true], q.ForPeers(true).Encode())
	olderAnswers, olderSilent := c.askRequests(ctx, byAbility[false], q.ForPeers(false).Encode())
	maps.Copy(answers, olderAnswers)
	return answers, append(silent, olderSilent...)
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

// peersWith returns the other POPs, and apart from them those that lack an ability. only is "", or the name of one.
func (c *Connections) peersWith(needed poplist.Ability, only string) (peers []poplist.POP, outdated []string) {
	list := c.peers.POPs()
	all := slices.Clone(list.Peers)
	for _, name := range list.Missing {
		all = append(all, poplist.POP{Name: name})
	}
	for _, p := range all {
		switch {
		case only != "" && only != p.Name:
		case p.Alive && !p.Can(needed):
			outdated = append(outdated, p.Name)
		default:
			peers = append(peers, p)
		}
	}
	return peers, outdated
}

// answerRequests returns this POP's part of the result for another POP, cut to the size of a message.
func (c *Connections) answerRequests(ctx context.Context, _, parameters string) (*requests.Result, error) {
	values, err := url.ParseQuery(parameters)
	if err != nil {
		return nil, err
	}
	q, err := requests.ParseQuery(values, time.Now())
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
