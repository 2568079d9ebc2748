package probe

import (
	"context"
	"slices"
	"strings"

	"github.com/edgeproxy/edgeproxy/api"
	"github.com/edgeproxy/edgeproxy/mesh"
	"golang.org/x/net/idna"
)

// Domain is Run for a custom domain. It does not call done if no site could serve the name as one.
func Domain(ctx context.Context, client *api.Client, name string, done func([]Result)) error {
	m, services, err := newProber(ctx, client)
	if err != nil {
		return err
	}
	m.probeDomain(ctx, services, name, done)
	return nil
}

func (m *prober) probeDomain(ctx context.Context, services []api.Service, name string, done func([]Result)) {
	host, err := idna.Lookup.ToASCII(strings.TrimSuffix(name, "."))
	isOfService := func(s mesh.Service) bool { return s.App == name || s.HasName(host) }
	if err != nil || !strings.Contains(host, ".") || slices.ContainsFunc(m.snap.Services, isOfService) {
		return
	}
	for _, s := range services {
		if site := m.snap.Service(s.App); s.Private || !site.ServesDomains() {
			continue
		}
		for _, listen := range s.Listen {
			done(m.probe(ctx, s, host, "", func(api.POPInfo) string { return listen }))
		}
	}
}
