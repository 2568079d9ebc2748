//go:build linux

package main

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"time"

	"github.com/edgeproxy/edgeproxy/bench/internal/figures"
	"github.com/edgeproxy/edgeproxy/crdt"
	"github.com/edgeproxy/edgeproxy/crdt/crdttest"
	"github.com/edgeproxy/edgeproxy/crdt/retirement"
	"github.com/edgeproxy/edgeproxy/crdt/sqlite"
)

// listLength is the number of ended POPs that one retirement has.
const listLength = 200

var agedFigures = []figures.Figure{
	{Key: "ready", Title: "a new POP: ready after", Unit: "ms"},
	{Key: "memory", Title: "  anonymous memory", Unit: "MB", Digits: 1},
	{Key: "idle.bytes", Title: "idle POP: sent", Unit: "B/s"},
	{Key: "writer.cpu", Title: "50 changes a second: CPU of a POP", Unit: "% of a core", Digits: 2},
}

// measureAged lets a POP join a fresh mesh, and one in which cfg.ended POPs have been retired.
func measureAged(ctx context.Context, cfg config) (report, error) {
	fresh, aged := "fresh", fmt.Sprintf("after %d POPs", cfg.ended)
	r := report{figures: agedFigures, cases: []string{fresh, aged}, values: figures.Values{}}
	for round := range cfg.rounds {
		for i, ended := range []int{0, cfg.ended} {
			name := r.cases[i]
			progress("%s: round %d", name, round+1)
			if err := measureJoin(ctx, cfg, 2*round+i+1, ended, func(key string, v float64) { r.values.Add(key, name, v) }); err != nil {
				return r, fmt.Errorf("%s: %w", name, err)
			}
		}
	}
	r.addRatios(ratioPrefix+fresh, aged, r.values, fresh)
	return r, nil
}

func measureJoin(ctx context.Context, cfg config, network, ended int, record recorder) error {
	key, firstIP := newKeySetting(), fmt.Sprintf("127.%d.0.1", network)
	if err := writeAgedFile(ctx, filepath.Join(cfg.dir, firstIP), ended); err != nil {
		return err
	}
	first, err := startPOP(ctx, cfg, firstIP, key)
	if err != nil {
		return err
	}
	m := mesh{first}
	defer func() { m.stop() }()
	if err := first.exec(ctx, insertBackends, fewBackends, serverPort); err != nil {
		return err
	}
	began := time.Now()
	second, err := startPOP(ctx, cfg, fmt.Sprintf("127.%d.0.2", network), key, "JOIN="+first.addr(gossipPort))
	if err != nil {
		return err
	}
	m = append(m, second)
	if err := m[1:].await(ctx, func(p *pop) error { return p.checkReady(ctx) }); err != nil {
		return err
	}
	record("ready", milliseconds(time.Since(began)))
	return m.measureAfterJoin(ctx, cfg, record)
}

func (m mesh) measureAfterJoin(ctx context.Context, cfg config, record recorder) error {
	if err := m.measureIdle(ctx, cfg.idleWindow, record); err != nil {
		return err
	}
	megabytes, err := anonymousMemory(m[1].Process)
	if err != nil {
		return err
	}
	record("memory", megabytes)
	c := &changes{all: make([]change, max(1, int(cfg.window.Seconds()*changesPerSecond))), firstWeight: firstWeight}
	writer := workload{key: "writer", perSecond: changesPerSecond}
	return m[0].withDatabase(func(db *sql.DB) error { return m.measureChanges(ctx, writer, c, db, record) })
}

func (p *pop) checkReady(ctx context.Context) error {
	ready, reasons, err := p.api.Ready(ctx)
	if err == nil && !ready {
		err = fmt.Errorf("is not ready: %q", reasons)
	}
	return err
}

// writeAgedFile writes the database of a mesh that has retired so many POPs. Each list is from another POP, as under an autoscaler.
func writeAgedFile(ctx context.Context, dir string, ended int) (err error) {
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return err
	}
	store, err := sqlite.Open(ctx, filepath.Join(dir, "routing.db"))
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, store.End(ctx), store.Close()) }()
	_, err = store.Replicate(ctx, sqlite.Replication{Life: sqlite.Life{Node: "earlier"},
		Save: func(sqlite.Life) error { return nil }, Now: func() int64 { return time.Now().UnixMilli() }})
	past := pastPOPs{epoch: uint32(time.Now().Unix() - 300*int64(ended)), earlier: crdt.VersionVector{}}
	for n := 0; n < ended && err == nil; n += listLength {
		for _, d := range past.nextRetirement() {
			_, applyErr := store.Apply(ctx, "", d)
			err = errors.Join(err, applyErr)
		}
	}
	return err
}

// pastPOPs invents POPs that have started five minutes apart.
type pastPOPs struct {
	epoch   uint32
	earlier crdt.VersionVector // the last marker, and the POP that wrote its list
}

func (p *pastPOPs) nextOrigin() crdt.Origin {
	p.epoch += 300
	return crdt.Origin{Node: fmt.Sprintf("edge-%08x", p.epoch*2654435761), Epoch: p.epoch}
}

// nextRetirement returns the heads of further POPs, and then the list that retires them.
func (p *pastPOPs) nextRetirement() []crdt.Delta {
	ended := crdt.VersionVector{}
	for range listLength - 1 {
		ended[p.nextOrigin()] = 5
	}
	heads := crdt.Delta{Ranges: crdt.VersionVector{}.Missing(ended)}
	maps.Copy(ended, p.earlier)
	marker, list, _ := retirement.Encode(crdt.VersionVector{}.Missing(ended))
	writer, key := p.nextOrigin(), retirement.Key(marker)
	p.earlier = crdt.VersionVector{marker: 1, writer: 1}
	written := crdttest.NewReplica(writer).Write(key, crdt.At(int64(p.epoch-300)*1000), map[string]crdt.Value{retirement.Column: crdt.BlobValue(list)})
	written.Declared = map[string]bool{key.Table: true}
	return []crdt.Delta{heads, written}
}
