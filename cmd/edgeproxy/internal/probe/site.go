package probe

import (
	"cmp"
	"context"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"strings"

	"github.com/edgeproxy/edgeproxy/api"
	"github.com/edgeproxy/edgeproxy/mesh/dispatch"
)

// newProber returns a prober for the mesh of a POP, and its services.
func newProber(ctx context.Context, client *api.Client) (*prober, []api.Service, error) {
	pops, popsErr := client.POPs(ctx)
	services, servicesErr := client.Services(ctx)
	traffic, trafficErr := client.Traffic(ctx)
	if err := cmp.Or(popsErr, servicesErr, trafficErr); err != nil {
		return nil, nil, err
	}
	if len(pops[0].Addrs) == 0 { // it has no mesh
		host, _, _ := net.SplitHostPort(client.Addr())
		ips, _ := net.DefaultResolver.LookupNetIP(ctx, "ip", host) // the client has resolved it before
		pops[0].Addrs = ips[:min(1, len(ips))]
	}
	return &prober{client: client, snap: dispatch.FromAPI(services), pops: pops, traffic: traffic.POPs}, services, nil
}

// Site requests / of one name of a service, through the POP that client asks. It returns nil if that works at one
// address of the POP. It does not resolve the name.
func Site(ctx context.Context, client *api.Client, app, name string) error {
	m, services, err := newProber(ctx, client)
	i := slices.IndexFunc(services, func(s api.Service) bool { return s.App == app && len(s.Listen) > 0 })
	if i < 0 {
		return cmp.Or(err, fmt.Errorf("no service listens for app %s: see \"edgeproxy history\"", app))
	}
	m.pops, m.skipsDNS = m.pops[:1], true
	own, _ := netip.ParseAddrPort(client.Addr())                                  // a name is no loopback address
	if strings.HasPrefix(services[i].Listen[0], ":") && own.Addr().IsLoopback() { // behind NAT the public address may not lead back
		m.pops[0].Addrs = []netip.Addr{own.Addr()}
	}
	for _, r := range m.probe(ctx, services[i], name, "", func(api.POPInfo) string { return services[i].Listen[0] }) {
		if r.Failed != "" {
			err = fmt.Errorf("a request to %s fails: %s", r.Addr, r.Error)
		} else if !r.Skipped {
			return nil
		}
	}
	return cmp.Or(err, fmt.Errorf("this machine cannot reach an address of POP %s", m.pops[0].Node))
}
