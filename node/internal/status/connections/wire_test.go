package connections_test

import (
	"context"
	"net/url"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/api"
	"github.com/edgeproxy/edgeproxy/crdt/sqlite"
	"github.com/edgeproxy/edgeproxy/gossip/poplist"
	"github.com/edgeproxy/edgeproxy/gossip/questions"
	"github.com/edgeproxy/edgeproxy/internal/testkit/needs"
	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/node/internal/meshwide"
	"github.com/edgeproxy/edgeproxy/node/internal/status/connections"
	"github.com/edgeproxy/edgeproxy/node/internal/upgrade"
	"github.com/edgeproxy/edgeproxy/proxy"
	"github.com/edgeproxy/edgeproxy/proxy/requestlog"
	"github.com/edgeproxy/edgeproxy/proxy/route"
	"github.com/edgeproxy/edgeproxy/proxy/route/affinity"
	"github.com/rs/zerolog"
)

// echo is a mesh in which a POP gets its own messages, as from the POP eu.
type echo struct {
	exchange *questions.Exchange
	sent     chan string
}

func (e *echo) POPs() *poplist.List {
	return &poplist.List{Peers: []poplist.POP{{Name: "eu", Alive: true}}}
}

func (e *echo) Send(peer, key string, body []byte) {
	e.sent <- key[:2] + string(body)
	_ = e.exchange.Receive(peer, key, body)
}

func TestQuestionsKeepTheirReleasedBytes(t *testing.T) {
	needs.Slow(t, needs.Landing)
	ctx, e := t.Context(), &echo{sent: make(chan string, 100)}
	e.exchange = questions.New(e)
	router := route.NewRouter(affinity.NewAddresses(0, 0))
	router.Update(&mesh.Snapshot{Services: []mesh.Service{{App: "web"}}}, time.Now())
	server := proxy.New(proxy.Config{Relay: proxy.Goroutines}, router, nil, zerolog.Nop())
	describe := func(context.Context) api.POPTraffic { return api.POPTraffic{} }
	c := connections.New("us", server, router, nil, e.exchange, &upgrade.DrainingProcesses{}, e, describe, zerolog.Nop())
	discard := func(context.Context, func(*sqlite.Tx) error) error { return nil }
	p := meshwide.NewPurges(meshwide.PurgesConfig{Peers: e, Snapshot: router.Snapshot, Now: time.Now, Write: discard}, e.exchange, zerolog.Nop())
	p.SetRows([][]any{sqlite.Purges.Changed(nil, "old", map[string]any{"app": "shop"})})
	search, _ := requestlog.ParseQuery(url.Values{"app": {"web"}}, time.Now())

	const query, none = `{"query":{"backend":"\u0000"}`, `{"connections":{"total":0}`
	for _, tc := range []struct {
		ask              func() // nil: the question comes from another POP
		question, answer string // … is any text
	}{
		{func() { c.List(ctx, api.ConnectionQuery{App: "web", AllPOPs: true}) }, `{"query":{"app":"web"}}`, none + `}`},
		{func() { c.End(ctx, api.ConnectionQuery{App: "web", AllPOPs: true}) }, `{"query":{"app":"web"},"end":true}`, none + `}`},
		{func() { c.List(ctx, api.ConnectionQuery{Backend: "a", ByPOP: true, AllPOPs: true}) }, `{"query":{"backend":"a","by_pop":true}}`,
			`{"connections":{"total":0,"pops":[{"pop":"us","state":"missing","connections":0}]}}`},
		{func() { c.Traffic(ctx) }, query + `,"traffic":true}`, none + `,"traffic":{…}}`},
		{func() { c.Requests(ctx, search) }, query + `,"requests":"app=web"}`, none + `,"requests":{…}}`},
		{func() { p.Purge(ctx, api.Purge{App: "web", Wait: 500}) }, query + `,"purges":["…"]}`, none + `}`},
		{nil, query + `,"purges":["old"]}`, none + `,"purged":true}`},
		{nil, query + `,"of_a_later_version":1}`, none + `}`},
	} {
		if tc.ask != nil {
			tc.ask()
		} else {
			e.Send("eu", "l?1", []byte(tc.question))
		}
		for _, want := range []string{"l?" + tc.question, "l!" + tc.answer} {
			select {
			case got := <-e.sent:
				if !regexp.MustCompile("^" + strings.ReplaceAll(regexp.QuoteMeta(want), "…", ".+") + "$").MatchString(got) {
					t.Errorf("sent %s, want %s", got, want)
				}
			case <-time.After(10 * time.Second):
				t.Fatalf("%s is not sent", want)
			}
		}
	}
}
