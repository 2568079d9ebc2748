//go:build linux

package main

import (
	"context"
	"fmt"
	"net"
	"time"

	"github.com/edgeproxy/edgeproxy/bench/internal/figures"
)

// dripInterval is the time between two bytes of a slow client.
const dripInterval = 4 * time.Second

// slowMeasure shows how much clients that occupy connections on purpose (Slowloris) delay a normal client.
func slowMeasure() measure {
	return measure{
		name: "slow", measureOne: measureBesideSlowClients,
		length: func(cfg config, targets int) time.Duration {
			return time.Duration(2*targets) * (cfg.window + warmUpTime(cfg.window))
		},
		figures: []figures.Figure{
			{Key: "slow.p99", Title: "a client beside 4,000 slow ones: p99", Unit: "µs"},
			{Key: "slow.times", Title: "  times as long as without them", Digits: 2},
		},
	}
}

func measureBesideSlowClients(ctx context.Context, r *rig, in *instance) (outcome, error) {
	oneClient := loadJob{Kind: jobConnect, Conns: 1, Reset: true}
	without, out, err := r.runWindow(ctx, in, oneClient)
	if err != nil {
		return out, err
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	if err := startSlowClients(ctx, in, r.cfg.curveConns/2); err != nil {
		return out, fmt.Errorf("connect a slow client: %w", err)
	}
	time.Sleep(r.cfg.settleTime)
	beside, out, err := r.runWindow(ctx, in, oneClient)
	if err == nil {
		out.figures = sample{"slow.p99": beside.P99[0] / 1e3, "slow.times": beside.P99[0] / without.P99[0]}
	}
	return out, err
}

// startSlowClients opens n connections, which stay until ctx ends. Half of them are silent, and half send single bytes.
func startSlowClients(ctx context.Context, in *instance, n int) error {
	dialer := net.Dialer{Timeout: launchLimit}
	var conns []net.Conn
	for range n {
		c, err := dialer.DialContext(ctx, "tcp", in.addrs[0].String())
		if err != nil {
			return err
		}
		context.AfterFunc(ctx, func() { c.Close() })
		conns = append(conns, c)
	}
	go drip(ctx, conns[:n/2])
	return nil
}

// drip sends a byte on one connection after the other, without bursts, until ctx ends.
func drip(ctx context.Context, conns []net.Conn) {
	tick := time.NewTicker(dripInterval / time.Duration(len(conns)))
	defer tick.Stop()
	for i := 0; ; i++ {
		select {
		case <-ctx.Done():
			return
		case <-tick.C:
			_, _ = conns[i%len(conns)].Write([]byte{wantEcho}) // a proxy may close a slow client
		}
	}
}
