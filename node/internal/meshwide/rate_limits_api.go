package meshwide

import (
	"cmp"
	"fmt"
	"net/netip"
	"slices"
	"time"

	"github.com/edgeproxy/edgeproxy/api"
	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/mesh/httproute"
	"github.com/edgeproxy/edgeproxy/proxy/ratelimit"
)

const defaultListed = 1000

// Limited carries out api.Client.LimitedClients. The banned clients come first, and then those with the longest wait.
func (l *RateLimits) Limited(q api.ConnectionQuery) (list api.LimitedClients, err error) {
	var network netip.Prefix
	if q.Client != "" {
		if network, err = parseNetwork(q.Client); err != nil {
			return list, err
		}
	}
	now := time.Now()
	l.table.Sweep(l.limits(), now)
	all := slices.DeleteFunc(l.table.Limited(now), func(c ratelimit.Limited) bool {
		return q.App != "" && c.App != q.App || network.IsValid() && !network.Overlaps(c.Client)
	})
	slices.SortFunc(all, func(a, b ratelimit.Limited) int {
		return cmp.Or(cmp.Compare(stateOf(a), stateOf(b)), cmp.Compare(b.Wait, a.Wait), a.Client.Compare(b.Client))
	})
	list = api.LimitedClients{Total: len(all), Clients: []api.LimitedClient{}}
	for _, c := range all[:min(len(all), cmp.Or(q.Limit, defaultListed))] {
		list.Clients = append(list.Clients, api.LimitedClient{Client: clientText(c.Client), App: c.App, Route: c.Route,
			State: stateOf(c), Until: now.Add(c.Wait).UTC()})
	}
	return list, nil
}

func stateOf(c ratelimit.Limited) string {
	if c.Banned {
		return "banned"
	}
	return "limited"
}

func clientText(client netip.Prefix) string {
	if client.IsSingleIP() {
		return client.Addr().String()
	}
	return client.String()
}

// Unban carries out api.Client.Unban.
func (l *RateLimits) Unban(client string) (api.Unbanned, error) {
	network, err := parseNetwork(client)
	if err != nil {
		return api.Unbanned{}, err
	}
	bans, report := l.table.Lift(network, time.Now())
	result, pops := api.Unbanned{Bans: bans}, l.cfg.Peers.POPs()
	for _, p := range pops.Peers {
		if !p.Alive {
			result.Silent = append(result.Silent, p.Name)
		} else { // in a large mesh this opens a stream
			l.send([]string{p.Name}, report)
		}
	}
	result.Silent = append(result.Silent, pops.Missing...)
	return result, nil
}

func parseNetwork(text string) (netip.Prefix, error) {
	set, err := httproute.ParseClientSet(text)
	if err != nil || !set.Network.IsValid() {
		return set.Network, &mesh.FieldError{Field: "client", Message: fmt.Sprintf("%.64q is not an address or a network, such as 203.0.113.7 or 203.0.113.0/24", text)}
	}
	return set.Network, nil
}
