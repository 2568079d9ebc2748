// Package connections lists and ends the connections of clients, at this POP and at all other POPs. It also
// asks them for their traffic and for the HTTP requests that they remember.
//
//	c := connections.New("us-1", server, router, health, exchange, drainingProcesses, peers, describe, log)
//	list, err := c.List(ctx, api.ConnectionQuery{AllPOPs: true})
//	ended, err := c.End(ctx, api.ConnectionQuery{Client: "203.0.113.7"})
//
//	go c.Record(ctx)
//	hour := c.LastHour() // their number in the last hour
//
// A POP that does not answer within two seconds is named in the result.
//
// It also gathers the past warnings of all POPs (past_warnings.go), their view of one backend (backend.go), and their load
// (load.go).
package connections

import (
	"cmp"
	"context"
	"fmt"
	"net/netip"
	"slices"
	"time"

	"github.com/edgeproxy/edgeproxy/api"
	"github.com/edgeproxy/edgeproxy/gossip/poplist"
	"github.com/edgeproxy/edgeproxy/gossip/questions"
	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/node/internal/upgrade"
	"github.com/edgeproxy/edgeproxy/proxy"
	"github.com/edgeproxy/edgeproxy/proxy/route"
	"github.com/rs/zerolog"
)

const (
	defaultConnections = 1000 // in a list
	maxConnections     = 1000 // in the answer of one POP to another
)

// question asks a POP for its connections, or to end them.
type question struct {
	Query api.ConnectionQuery `json:"query"`
	End   bool                `json:"end,omitempty"`
}

type answer struct {
	Connections api.Connections `json:"connections"`
	Ended       int             `json:"ended,omitempty"`
}

// Connections lists and ends the connections of clients. It is safe for concurrent use.
type Connections struct {
	self     string
	server   *proxy.Server
	router   *route.Router
	health   Health
	draining *upgrade.DrainingProcesses
	peers    poplist.Source
	describe func(context.Context) api.POPTraffic // this POP
	log      zerolog.Logger
	lastHour lastHour

	askConnections questions.Ask[question, answer]
	askTraffic     questions.Ask[bool, *api.Traffic]
	askRequests    questions.Ask[string, *api.Requests]
}

// New returns the connections of the POP self and of its peers.
func New(self string, server *proxy.Server, router *route.Router, health Health, x *questions.Exchange, processes *upgrade.DrainingProcesses,
	peers poplist.Source, describe func(context.Context) api.POPTraffic, log zerolog.Logger) *Connections {
	c := &Connections{self: self, server: server, router: router, health: health, draining: processes, peers: peers, describe: describe, log: log}
	c.askConnections = questions.Add(x, questions.Whole, questions.Whole, c.answer)
	c.askTraffic = questions.Add(x, "traffic", "traffic", c.answerTraffic)
	c.askRequests = questions.Add(x, "requests", "requests", c.answerRequests)
	return c
}

func (c *Connections) ask(ctx context.Context, q question) (answers map[string]answer, silent []string) {
	q.Query.AllPOPs = false
	return c.askConnections(ctx, c.peers.POPs().Peers, q)
}

func (c *Connections) answer(ctx context.Context, peer string, q question) (answer, error) {
	switch {
	case q.Query.ByPOP:
		return answer{Connections: api.Connections{POPs: []api.BackendAtPOP{c.backendHere(ctx, q.Query)}}}, nil
	case q.End:
		ended, err := c.endOwn(ctx, q.Query)
		c.log.Info().Str("peer", peer).Str("client", q.Query.Client).Str("app", q.Query.App).Str("backend", q.Query.Backend).
			Int("ended", ended.Ended).Msg("connections ended at the request of another POP")
		return answer{api.Connections{Draining: ended.Draining}, ended.Ended}, err
	}
	list, err := c.listOwn(ctx, q.Query)
	return answer{Connections: list.limited(maxConnections)}, err
}

// List returns the connections that a query selects, the latest first.
func (c *Connections) List(ctx context.Context, q api.ConnectionQuery) (api.Connections, error) {
	if q.ByPOP {
		return c.backendAtPOPs(ctx, q), nil
	}
	list, err := c.listOwn(ctx, q)
	if err != nil || !q.AllPOPs {
		return list.limited(cmp.Or(q.Limit, defaultConnections)), err
	}
	answers, silent := c.ask(ctx, question{Query: q})
	for _, a := range answers {
		list.add(a.Connections)
	}
	list.Silent = silent
	return list.limited(cmp.Or(q.Limit, defaultConnections)), nil
}

// End ends the connections that a query selects.
func (c *Connections) End(ctx context.Context, q api.ConnectionQuery) (api.Ended, error) {
	ended, err := c.endOwn(ctx, q)
	if err != nil || !q.AllPOPs {
		return ended, err
	}
	answers, silent := c.ask(ctx, question{Query: q, End: true})
	for _, a := range answers {
		ended.Ended, ended.Draining = ended.Ended+a.Ended, ended.Draining+a.Connections.Draining
	}
	ended.Silent = silent
	return ended, nil
}

// listOwn returns the open connections of this POP.
func (c *Connections) listOwn(ctx context.Context, q api.ConnectionQuery) (list connectionList, err error) {
	matches, err := filter(q, c.router.Snapshot())
	if err != nil {
		return list, err
	}
	all, err := c.server.Connections(ctx, matches)
	if err != nil {
		return list, err
	}
	list.Total, list.Draining = len(all), c.draining.Active()
	if q.ByClient {
		list.Clients = countClients(all)
		return list, nil
	}
	slices.SortFunc(all, func(a, b proxy.Connection) int { return b.Started.Compare(a.Started) })
	for _, x := range all[:min(len(all), max(q.Limit, defaultConnections))] {
		list.Connections.Connections = append(list.Connections.Connections, api.Connection{
			Client: x.Client.String(), Country: x.Country, App: x.App, Backend: x.Backend, POP: c.self, Reason: x.Reason,
			Started: x.Started.UTC().Round(time.Millisecond), In: x.In, Out: x.Out,
		})
	}
	return list, nil
}

// endOwn ends connections of this POP.
func (c *Connections) endOwn(ctx context.Context, q api.ConnectionQuery) (api.Ended, error) {
	matches, err := filter(q, c.router.Snapshot())
	if err != nil {
		return api.Ended{}, err
	}
	all, err := c.server.End(ctx, proxy.ByOperator, matches)
	return api.Ended{Ended: len(all), Draining: c.draining.Active()}, err
}

// filter returns a function that reports whether the query selects a connection.
func filter(q api.ConnectionQuery, snap *mesh.Snapshot) (func(*proxy.Connection) bool, error) {
	var network netip.Prefix
	if q.Client != "" {
		clients, err := mesh.ParseClients(q.Client)
		if err != nil || !clients.Network.IsValid() {
			return nil, &mesh.FieldError{Field: "client", Message: fmt.Sprintf("%.80q is not an IP address or a network such as 203.0.113.0/24", q.Client)}
		}
		network = clients.Network
	}
	return func(c *proxy.Connection) bool {
		hasApp := q.App == "" || q.App == c.App
		hasBackend := q.Backend == "" || selects(snap, q.Backend, c.Backend)
		hasClient := !network.IsValid() || network.Contains(c.Client.Addr().WithZone(""))
		return hasApp && hasBackend && hasClient
	}, nil
}
