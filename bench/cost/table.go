//go:build linux

package main

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"io"
	"net"
	"sync/atomic"
	"time"

	"github.com/edgeproxy/edgeproxy/api"
	"github.com/edgeproxy/edgeproxy/bench/internal/figures"
	"golang.org/x/sync/errgroup"
)

const (
	clients      = 16
	messageSize  = 64
	rateRounds   = 5 // share one window
	changeRounds = 4 // of probeChanges
	apiChanges   = 10
	changePause  = 700 * time.Millisecond // so that a change does not wait for the one before
	settleTime   = 5 * time.Second        // for what follows a large write: records, snapshot, checkpoint
)

var tableFigures = []figures.Figure{
	{Key: "rate", Title: "new connections", Unit: "1/s", More: true},
	{Key: "rate.ratio", Title: "  of those with 100", Digits: 2, More: true},
	{Key: "rate.cpu", Title: "  CPU for each", Unit: "µs", Digits: 1},
	{Key: "idle.cpu", Title: "CPU of an idle POP", Unit: "%", Digits: 1},
	{Key: "change.update", Title: "a change of a backend acts", Unit: "ms", Digits: 1},
	{Key: "change.insert", Title: "  a new or deleted backend", Unit: "ms", Digits: 1},
	{Key: "change.following", Title: "  one that follows another", Unit: "ms", Digits: 1},
	{Key: "change.longest", Title: "  the longest of all", Unit: "ms"},
	{Key: "api.cpu", Title: "CPU of a change by the API", Unit: "ms", Digits: 1},
}

// insertRules adds ?1 client rules that apply to no client of the benchmark.
const insertRules = countTo + `INSERT INTO client_rules (id, clients, action)
	SELECT 'r-' || i, printf('10.%d.%d.%d', i >> 16, (i >> 8) % 256, i % 256), 'deny' FROM n`

// probeChanges add and remove the probe: the only backend in the region of the POPs, which gets all clients
// while it is up.
var probeChanges = []struct {
	key, statement string
	up             bool
}{
	{"change.insert", fmt.Sprintf(`INSERT INTO backends (id, app, region, wg_ip, port, healthy, weight, soft_limit, hard_limit)
		VALUES ('b-5-probe', 'bench', 'sa', '127.250.0.1', %d, 1, 1, 100, 0)`, probePort), true},
	{"change.update", "UPDATE backends SET healthy = 0 WHERE id = 'b-5-probe'", false},
	{"change.update", "UPDATE backends SET healthy = 1 WHERE id = 'b-5-probe'", true},
	{"change.insert", "DELETE FROM backends WHERE id = 'b-5-probe'", false},
}

// tableCase is a mesh of two POPs. Clients and changes go to the first one.
type tableCase struct {
	name   string
	mesh   mesh
	values figures.Values
}

func (c tableCase) record(key string, v float64) { c.values.Add(key, c.name, v) }

func measureTables(ctx context.Context, cfg config) (r report, err error) {
	r = report{figures: tableFigures, values: figures.Values{},
		cases: []string{fmt.Sprint(fewBackends, " backends"), fmt.Sprint(cfg.rows), fmt.Sprint(cfg.rows, " rules")}}
	few, many := tableCase{name: r.cases[0], values: r.values}, tableCase{name: r.cases[1], values: r.values}
	few.mesh, err = startMesh(ctx, cfg, 1, 2, fewBackends)
	defer few.mesh.stop()
	if err == nil {
		err = measureBackends(ctx, cfg, few, many)
	}
	if err == nil {
		err = few.measureChanges(ctx)
	}
	if err == nil {
		err = measureRules(ctx, cfg, tableCase{name: r.cases[2], mesh: few.mesh, values: r.values})
	}
	return r, err
}

// measureBackends starts the mesh of many, and measures it in turns with that of few.
func measureBackends(ctx context.Context, cfg config, few, many tableCase) (err error) {
	progress("%d backends: starting", cfg.rows)
	many.mesh, err = startMesh(ctx, cfg, 2, 2, cfg.rows)
	defer many.mesh.stop()
	if err != nil {
		return err
	}
	if err := pause(ctx, settleTime); err != nil {
		return err
	}
	progress("%d backends: new connections", cfg.rows)
	for range rateRounds {
		if err := errors.Join(few.measureRate(ctx, cfg.window/rateRounds), many.measureRate(ctx, cfg.window/rateRounds)); err != nil {
			return err
		}
	}
	many.record("rate.ratio", figures.Ratio(many.values["rate"][many.name], few.values["rate"][few.name]))
	progress("%d backends: changes", cfg.rows)
	if err := many.measureChanges(ctx); err != nil {
		return err
	}
	if err := errors.Join(few.measureAPI(ctx), many.measureAPI(ctx)); err != nil {
		return err
	}
	progress("%d backends: idle", cfg.rows)
	cpu, err := many.mesh.cpuPercent(func() error { return pause(ctx, cfg.idleWindow) })
	many.record("idle.cpu", cpu)
	return err
}

func measureRules(ctx context.Context, cfg config, c tableCase) error {
	progress("%d client rules: writing", cfg.rows)
	if err := c.mesh[0].exec(ctx, insertRules, cfg.rows); err != nil {
		return err
	}
	if err := c.mesh.await(ctx, func(p *pop) error { return p.checkRows(ctx, "client_rules", cfg.rows) }); err != nil {
		return err
	}
	if err := pause(ctx, settleTime); err != nil {
		return err
	}
	progress("%d client rules: changes", cfg.rows)
	return c.measureChanges(ctx)
}

// measureRate measures how many clients a second connect, exchange a message and reset.
func (c tableCase) measureRate(ctx context.Context, window time.Duration) error {
	var served atomic.Int64
	var g errgroup.Group
	began, before := time.Now(), c.mesh[:1].cpuTime()
	for range clients {
		g.Go(func() (err error) {
			for ; err == nil && time.Since(began) < window; served.Add(1) {
				_, err = c.mesh[0].visit()
			}
			return err
		})
	}
	err := g.Wait()
	n := float64(served.Load())
	c.record("rate", n/time.Since(began).Seconds())
	c.record("rate.cpu", float64((c.mesh[:1].cpuTime()-before).Microseconds())/n)
	return errors.Join(err, ctx.Err())
}

// measureChanges measures the time from a commit until a client reaches the backend that the change calls for.
func (c tableCase) measureChanges(ctx context.Context) error {
	var longest time.Duration
	defer func() { c.record("change.longest", milliseconds(longest)) }()
	return c.mesh[0].withDatabase(func(db *sql.DB) error {
		paused := changeRounds * len(probeChanges) // as many more follow each other without a pause
		for i := range 2 * paused {
			change := probeChanges[i%len(probeChanges)]
			if _, err := db.ExecContext(ctx, change.statement); err != nil {
				return err
			}
			committed := time.Now()
			if err := c.mesh[0].awaitProbe(ctx, change.up); err != nil {
				return err
			}
			took := time.Since(committed)
			if i >= paused {
				c.record("change.following", milliseconds(took))
				continue
			}
			c.record(change.key, milliseconds(took))
			longest = max(longest, took)
			if err := pause(ctx, changePause); err != nil {
				return err
			}
		}
		return nil
	})
}

// measureAPI measures the mean CPU time that the POP at which a backend is changed spends on the change.
func (c tableCase) measureAPI(ctx context.Context) error {
	before := c.mesh[:1].cpuTime()
	for i := range apiChanges {
		if _, err := c.mesh[0].api.UpdateBackend(ctx, "b-1", api.Patch{Weight: new(int64(firstWeight + i))}); err != nil {
			return err
		}
		if err := pause(ctx, changePause); err != nil {
			return err
		}
	}
	c.record("api.cpu", milliseconds(c.mesh[:1].cpuTime()-before)/apiChanges)
	return nil
}

// awaitProbe waits until a client reaches the probe, or another backend if up is false.
func (p *pop) awaitProbe(ctx context.Context, up bool) error {
	return await(ctx, time.Millisecond, func() error {
		isProbe, err := p.visit()
		if err == nil && isProbe != up {
			err = errors.New("the change does not act")
		}
		return err
	})
}

// visit connects to the POP, exchanges a message and resets the connection. It reports whether the probe answered.
func (p *pop) visit() (isProbe bool, err error) {
	conn, err := (&net.Dialer{Timeout: 10 * time.Second, KeepAlive: -1}).Dial("tcp", p.addr(clientPort))
	if err != nil {
		return false, err
	}
	defer conn.Close()
	var message [messageSize]byte
	err = errors.Join(conn.(*net.TCPConn).SetLinger(0), conn.SetDeadline(time.Now().Add(10*time.Second)))
	if err == nil {
		_, err = conn.Write(message[:])
	}
	if err == nil {
		_, err = io.ReadFull(conn, message[:])
	}
	return message[0] == 1, err
}

// startServer answers messages at a port of all addresses until the process ends.
func startServer(port int, isProbe bool) error {
	ln, err := (&net.ListenConfig{KeepAlive: -1}).Listen(context.Background(), "tcp4", fmt.Sprintf(":%d", port))
	if err != nil {
		return err
	}
	go func() {
		for conn, err := ln.Accept(); err == nil; conn, err = ln.Accept() {
			go answer(conn, isProbe)
		}
	}()
	return nil
}

// answer returns each message. The probe sets its first byte to 1.
func answer(conn net.Conn, isProbe bool) {
	defer conn.Close()
	var message [messageSize]byte
	for {
		if _, err := io.ReadFull(conn, message[:]); err != nil {
			return
		}
		if isProbe {
			message[0] = 1
		}
		_, _ = conn.Write(message[:]) // the next read fails, too
	}
}
