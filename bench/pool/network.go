//go:build linux

package main

import (
	"cmp"
	"context"
	"fmt"
	"time"

	"github.com/edgeproxy/edgeproxy/bench/internal/hosts"
)

// network is the hosts of one farm, with a line between each two.
type network struct {
	hosts   []*hosts.Host // of each proxy
	quality hosts.Quality
	ofFirst []*hosts.Line
}

func newNetwork(s setup) (*network, error) {
	n := &network{quality: hosts.Quality{RoundTrip: s.apart, Mbit: 1000}}
	for i := range s.proxies {
		if i > 0 && s.apart == 0 {
			n.hosts = append(n.hosts, n.hosts[0])
			continue
		}
		host, err := hosts.New(s.hostAddr(i))
		if err != nil {
			return nil, err
		}
		n.hosts = append(n.hosts, host)
		for earlier := range i {
			if err := n.join(earlier, i); err != nil {
				return nil, err
			}
		}
	}
	return n, nil
}

func (n *network) join(a, b int) error {
	endA, errA := n.hosts[a].AddInterface(fmt.Sprint("to", b), n.hosts[b].Addr, "cubic")
	endB, errB := n.hosts[b].AddInterface(fmt.Sprint("to", a), n.hosts[a].Addr, "cubic")
	if err := cmp.Or(errA, errB); err != nil {
		return err
	}
	if line := hosts.NewLine(endA, endB, n.quality); a == 0 {
		n.ofFirst = append(n.ofFirst, line)
	}
	return nil
}

// cutFirst drops all packets between the first host and the others, from one time to another.
func (n *network) cutFirst(ctx context.Context, from, to time.Time) {
	setLossAt := func(at time.Time, percent float64) {
		hosts.Sleep(ctx, time.Until(at))
		quality := n.quality
		quality.LossPercent = percent
		for _, line := range n.ofFirst {
			line.Set(quality)
		}
	}
	setLossAt(from, 100)
	setLossAt(to, 0)
}
