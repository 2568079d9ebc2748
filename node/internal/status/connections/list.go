package connections

import (
	"cmp"
	"slices"
	"strings"

	"github.com/edgeproxy/edgeproxy/api"
	"github.com/edgeproxy/edgeproxy/proxy"
)

// connectionList is an api.Connections that is not complete yet.
type connectionList struct{ api.Connections }

// add adds the connections of another POP.
func (l *connectionList) add(other api.Connections) {
	l.Total, l.Draining = l.Total+other.Total, l.Draining+other.Draining
	l.Connections.Connections = append(l.Connections.Connections, other.Connections...)
	l.Clients = append(l.Clients, other.Clients...)
}

// mergeClients adds up the counts of each client.
func (l *connectionList) mergeClients() {
	slices.SortFunc(l.Clients, func(a, b api.ClientCount) int { return strings.Compare(a.Client, b.Client) })
	merged := l.Clients[:0]
	for _, c := range l.Clients {
		if n := len(merged); n > 0 && merged[n-1].Client == c.Client {
			merged[n-1].Connections += c.Connections
		} else {
			merged = append(merged, c)
		}
	}
	l.Clients = merged
}

// limited returns the latest connections, or the clients with the most connections, up to most.
func (l connectionList) limited(most int) api.Connections {
	l.mergeClients()
	slices.SortFunc(l.Connections.Connections, func(a, b api.Connection) int { return b.Started.Compare(a.Started) })
	slices.SortFunc(l.Clients, func(a, b api.ClientCount) int {
		return cmp.Or(cmp.Compare(b.Connections, a.Connections), strings.Compare(a.Client, b.Client))
	})
	l.Connections.Connections = l.Connections.Connections[:min(len(l.Connections.Connections), most)]
	l.Clients = l.Clients[:min(len(l.Clients), most)]
	return l.Connections
}

// countClients counts the connections of each address, or /64 of IPv6.
func countClients(all []proxy.Connection) []api.ClientCount {
	counts := map[string]*api.ClientCount{}
	for _, c := range all {
		client := c.Client.Addr().WithZone("").String()
		if c.Client.Addr().Is6() {
			p, _ := c.Client.Addr().WithZone("").Prefix(64) // fits
			client = p.String()
		}
		if counts[client] == nil {
			counts[client] = &api.ClientCount{Client: client, Country: c.Country}
		}
		counts[client].Connections++
	}
	list := make([]api.ClientCount, 0, len(counts))
	for _, c := range counts {
		list = append(list, *c)
	}
	return list
}
