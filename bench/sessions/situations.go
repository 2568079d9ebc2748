//go:build linux

package main

import (
	"context"
	"fmt"
	"math"
	"math/rand/v2"
	"net"
	"slices"

	"github.com/edgeproxy/edgeproxy/bench/internal/hosts"
)

// The sizes of rooms have a Pareto distribution: most have two or three members.
const (
	sizeShape = 1.2
	maxSize   = 12
)

// result has the figures of a situation, by the keys of their rows.
type result map[string]float64

// situation is what happens to one farm.
type situation struct {
	key  key
	play func(context.Context, *farm) (result, error)
}

var situations = []situation{{byAddress, replaceProxy}, {byRoom, fillRooms}}

// group has the backends that one client, or the members of one room, have got.
type group []string

// replaceProxy binds clients at a proxy, and kills it. One half returns to an old proxy, and the other to one that has just joined.
func replaceProxy(ctx context.Context, f *farm) (result, error) {
	const old, killed, joined = 0, proxies - 1, proxies
	clients, groups := make([]net.IP, f.cfg.clients), make([]group, f.cfg.clients)
	for i := range clients {
		clients[i] = f.newAddress()
		groups[i] = group{f.visit(ctx, clients[i], killed)}
	}
	if err := f.killLastProxy(); err != nil {
		return nil, err
	}
	order := rand.New(rand.NewPCG(uint64(f.seed), 0)).Perm(len(clients)) // in the same order, taking turns would look like affinity
	for _, i := range order[:len(order)/2] {
		groups[i] = append(groups[i], f.visit(ctx, clients[i], old))
	}
	if err := f.startProxy(ctx, joined); err != nil {
		return nil, err
	}
	for _, i := range order[len(order)/2:] {
		groups[i] = append(groups[i], f.visit(ctx, clients[i], joined))
	}
	return result{rowMoved: percentSplit(groups)}, nil
}

// fillRooms fills rooms one member at a time, and opens others with two members at once. Then it adds a backend, and each of
// the first rooms gets one more member.
func fillRooms(ctx context.Context, f *farm) (result, error) {
	rooms, pairs := make([]group, f.cfg.clients), make([]group, f.cfg.clients)
	for i, size := range roomSizes(f.seed, len(rooms)) {
		for member := range size {
			rooms[i] = append(rooms[i], f.enter(ctx, fmt.Sprint("room-", i), i+member)...)
		}
	}
	busiest := busiestToMean(slices.Concat(rooms...))
	for i := range pairs {
		pairs[i] = f.enter(ctx, fmt.Sprint("pair-", i), i, i+1)
	}
	if err := f.addBackend(); err != nil {
		return nil, err
	}
	hosts.Sleep(ctx, f.cfg.warmUp)
	for i := range rooms {
		rooms[i] = append(rooms[i], f.enter(ctx, fmt.Sprint("room-", i), i+1)...)
	}
	return result{rowAtOnce: percentSplit(pairs), rowAdded: percentSplit(rooms), rowBusiest: busiest}, nil
}

func roomSizes(seed, rooms int) (sizes []int) {
	random := rand.New(rand.NewPCG(uint64(seed), 0))
	for range rooms {
		sizes = append(sizes, int(min(maxSize, 1+math.Pow(1-random.Float64(), -1/sizeShape))))
	}
	return sizes
}

// percentSplit returns the percentage of the groups that have more than one backend.
func percentSplit(groups []group) float64 {
	var split float64
	for _, g := range groups {
		if slices.Min(g) != slices.Max(g) {
			split++
		}
	}
	return 100 * split / float64(len(groups))
}

// busiestToMean returns the members of the busiest backend, divided by the mean of all backends.
func busiestToMean(members group) float64 {
	counts, most := map[string]int{}, 0
	for _, backend := range members {
		counts[backend]++
		most = max(most, counts[backend])
	}
	return float64(most*backends) / float64(len(members))
}
