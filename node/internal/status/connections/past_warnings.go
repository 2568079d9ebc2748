package connections

import (
	"context"
	"maps"
	"math"
	"slices"
	"time"

	"github.com/edgeproxy/edgeproxy/api"
	"github.com/edgeproxy/edgeproxy/geo"
	"github.com/edgeproxy/edgeproxy/gossip/poplist"
	"github.com/edgeproxy/edgeproxy/gossip/questions"
	"github.com/edgeproxy/edgeproxy/proxy/requestlog"
)

// Tracker has the current warnings of this POP.
type Tracker interface {
	Ongoing() []requestlog.PastWarning
}

// Past gathers the past warnings of all POPs. It is safe for concurrent use.
type Past struct {
	connections *Connections
	tracker     Tracker
	ask         questions.Ask[time.Time, api.PastWarnings]
}

// NewPast makes this POP answer questions about its past warnings.
func NewPast(c *Connections, tracker Tracker, x *questions.Exchange) *Past {
	p := &Past{connections: c, tracker: tracker}
	p.ask = questions.Add(x, "warnings", "warnings", p.answer)
	return p
}

func (p *Past) answer(_ context.Context, _ string, since time.Time) (api.PastWarnings, error) {
	c := p.connections
	return c.server.RequestLog().Month.Warnings(c.self, since, p.tracker.Ongoing()), nil
}

// PastWarnings carries out api.Client.PastWarnings.
func (p *Past) PastWarnings(ctx context.Context, since time.Time) (api.PastWarnings, error) {
	answers, silent := p.ask(ctx, p.connections.peersNamed(""), since)
	parts := ownPart(ctx, func(ctx context.Context) (api.PastWarnings, error) { return p.answer(ctx, "", since) })
	if parts == nil {
		silent = append(silent, p.connections.self)
	}
	found := requestlog.MergeWarnings(since, slices.AppendSeq(parts, maps.Values(answers)))
	found.Silent = silent
	return found, nil
}

// setNearestPOPs completes sums by country. It leaves out the countries and POPs without a position.
func setNearestPOPs(sums []requestlog.Sum, pops *poplist.List) {
	countries, _ := geo.NewTable(nil) // only an override can be invalid
	all := pops.WithSelf(slices.Concat(pops.Peers, pops.Absent))
	for i := range sums {
		country, _ := countries.Place(sums[i].Key)
		least := math.Inf(1)
		for _, p := range all {
			if km := p.Position.Distance(country.At); km < least {
				least, sums[i].NearestPOP, sums[i].Distance = km, p.Name, int(math.Round(km/100))*100
			}
		}
	}
}
