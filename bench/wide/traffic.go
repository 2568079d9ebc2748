//go:build linux

package main

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"sync/atomic"
	"time"

	"github.com/edgeproxy/edgeproxy/bench/internal/hosts"
	"golang.org/x/sync/errgroup"
)

const (
	turns      = 10 // of each target, so that all meet the same disturbances
	turnLength = 60 * time.Millisecond
)

// startProxies starts POPs and peers that have the services for traffic.
func (r *round) startProxies(ctx context.Context) error {
	if err := hosts.WriteCertificate(filepath.Join(r.certDir(), "all.pem"), websiteHost, bufferedHost, grpcHost); err != nil {
		return err
	}
	if err := r.startPOPs(ctx); err != nil {
		return err
	}
	for _, t := range r.targets {
		services, backends := object{
			"website":  object{"host": websiteHost, "website": true},
			"buffered": object{"host": bufferedHost, "website": true, "reuse": "always"},
			"grpc":     object{"host": grpcHost, "http": "h2c"},
		}, object{}
		for app, service := range services {
			service.(object)["listen"], service.(object)["keep_alive"] = t.ip+sitePort, "1m"
			backends[app] = object{"app": app, "addr": appAddr(0, 0), "soft": 10_000}
		}
		if err := t.apply(ctx, object{"services": services, "backends": backends}); err != nil {
			return err
		}
	}
	return errors.Join(r.startPeer(ctx, haproxy, haproxyTraffic), r.startPeer(ctx, nginx, nginxTraffic))
}

// load is one kind of traffic.
type load struct {
	name      string
	operation operation
	clients   int
	isHTTP2   bool
	megabytes float64 // of an operation, if the figure is for one MB
	except    string  // a peer that cannot do this
}

func measureMessages(ctx context.Context, r *round) error {
	return r.measureLoads(ctx,
		load{name: "a gRPC call", operation: call(r.size), clients: 8, isHTTP2: true},
		load{name: "a GET at a --website", operation: download(websiteHost, r.size), clients: 8, isHTTP2: true},
		load{name: "a POST at a --website", operation: upload(websiteHost, r.size), clients: 8, isHTTP2: true})
}

func measureBodies(ctx context.Context, r *round) error {
	var loads []load
	for _, isHTTP2 := range []bool{false, true} {
		version := "HTTP/1.1"
		if isHTTP2 {
			version = "HTTP/2"
		}
		l := load{clients: 2, isHTTP2: isHTTP2, megabytes: float64(r.size) / (1 << 20), except: haproxy} // it cannot hold a body for a slow client
		l.name, l.operation = "a buffered upload, "+version, upload(bufferedHost, r.size)
		loads = append(loads, l)
		l.name, l.operation = "a buffered download, "+version, download(bufferedHost, r.size)
		loads = append(loads, l)
	}
	return r.measureLoads(ctx, loads...)
}

func (r *round) measureLoads(ctx context.Context, loads ...load) error {
	if err := r.startProxies(ctx); err != nil {
		return err
	}
	for _, l := range loads {
		if !r.wants(l.name) {
			continue
		}
		if err := r.measureLoad(ctx, l); err != nil {
			return fmt.Errorf("%s: %w", l.name, err)
		}
	}
	return nil
}

// loaded is a target under a load.
type loaded struct {
	*target
	clients    []client
	began      time.Duration // its CPU time; all that follows counts, also between its turns
	operations int64
}

// measureLoad records the CPU time of one operation.
func (r *round) measureLoad(ctx context.Context, l load) error {
	var all []*loaded
	for _, t := range r.targets {
		if t.name == l.except {
			continue
		}
		lt := &loaded{target: t}
		for range l.clients {
			c := t.newClient(l.isHTTP2)
			defer c.transport.CloseIdleConnections()
			lt.clients = append(lt.clients, c)
		}
		all = append(all, lt)
	}
	for turn := range 1 + turns {
		for _, t := range all {
			operations, err := repeat(ctx, t.clients, l.operation)
			if err != nil {
				return fmt.Errorf("%s: %w", t.name, err)
			}
			t.operations += operations
			if turn == 0 { // it has connected
				t.began, t.operations = t.cpu(), 0
			}
		}
	}
	for _, t := range all {
		t.settle(ctx)
		each := 1e3 * milliseconds(t.cpu()-t.began) / float64(t.operations)
		if l.megabytes > 0 {
			r.record(l.name, "µs/MB", t.target, each/l.megabytes)
		} else {
			r.record(l.name, "µs", t.target, each)
		}
	}
	return nil
}

// repeat lets each client repeat an operation for one turn, and returns the number of operations.
func repeat(ctx context.Context, clients []client, op operation) (int64, error) {
	var group errgroup.Group
	var count atomic.Int64
	end := time.Now().Add(turnLength)
	for _, c := range clients {
		group.Go(func() (err error) {
			for isFirst := true; err == nil && (isFirst || time.Now().Before(end)); isFirst = false {
				err = op(ctx, c)
				count.Add(1)
			}
			return err
		})
	}
	err := group.Wait()
	return count.Load(), err
}
