//go:build linux

package main

import (
	"context"
	"fmt"
	"net"
	"time"

	"golang.org/x/sync/errgroup"
)

const (
	zone          = "edge.test"
	visitInterval = 20 * time.Millisecond
)

// servedFleet is a popFleet with checks and a public zone. Each POP has clients of the first app, which ask DNS first.
type servedFleet struct {
	*popFleet
	running *errgroup.Group
}

// measureServed measures such a fleet. A failed visit ends the measurement.
func measureServed(ctx context.Context, r *fleetRun) error {
	running, ctx := errgroup.WithContext(ctx)
	f := &servedFleet{newPOPFleet(r.cfg, "tcp"), running}
	f.settings = append(f.settings, "APP="+backendApp(0), "PUBLIC_ZONE="+zone, "PUBLIC_ADDR=203.0.113.1", fmt.Sprint("DNS_ADDR=", ownIP, ":", dnsPort))
	running.Go(func() error {
		return r.measure(ctx, f, func(ctx context.Context) error { return f.measureAllChanges(ctx, r) })
	})
	return running.Wait()
}

// start also starts the clients, which run until ctx ends.
func (f *servedFleet) start(ctx context.Context) error {
	if err := f.popFleet.start(ctx); err != nil {
		return err
	}
	if err := f.mesh.await(ctx, func(p *pop) error { return p.resolveAndVisit(ctx) }); err != nil {
		return err
	}
	for _, p := range f.mesh {
		f.running.Go(func() error {
			for pause(ctx, visitInterval) == nil {
				if err := p.resolveAndVisit(ctx); err != nil && ctx.Err() == nil {
					return fmt.Errorf("a client of the POP at %s: %w", p.ip, err)
				}
			}
			return nil
		})
	}
	return nil
}

func (p *pop) resolveAndVisit(ctx context.Context) error {
	resolver := net.Resolver{PreferGo: true, Dial: func(ctx context.Context, network, _ string) (net.Conn, error) {
		return new(net.Dialer).DialContext(ctx, network, p.addr(dnsPort))
	}}
	if _, err := resolver.LookupNetIP(ctx, "ip4", backendApp(0)+"."+zone+"."); err != nil {
		return err
	}
	_, err := p.visit()
	return err
}
