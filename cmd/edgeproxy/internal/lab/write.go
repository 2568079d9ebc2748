package lab

import (
	"context"
	"fmt"

	"github.com/edgeproxy/edgeproxy/geo"
)

// Limits and weights of the Rust edgeProxy's lab.
const (
	softLimit = 50
	hardLimit = 100
)

// beacon is the ID of a row that the lab changes all the time, to measure how long a write takes.
// It gets no clients, but its backend runs, so that the web page shows no problem.
const beacon = "beacon"

func (t *testbed) addBeacon(ctx context.Context, writer *pop) error {
	b, err := newBackend(t.startBackend, beacon, regions[0])
	if err != nil {
		return err
	}
	return t.insert(ctx, writer, b, beacon, 1)
}

// insert writes the row of a backend on a POP.
func (t *testbed) insert(ctx context.Context, writer *pop, b *backend, app string, weight int64) error {
	port, healthy := int64(b.addr.Port), int64(1)
	_, err := writer.db.ExecContext(ctx, "INSERT INTO backends VALUES (?, ?, ?, '127.0.0.1', ?, ?, ?, ?, ?, 0)",
		b.id, app, string(b.region), port, healthy, weight, softLimit, hardLimit)
	if err != nil {
		return fmt.Errorf("cannot write backend %s on POP %s: %w", b.id, writer.name, err)
	}
	for i, v := range []any{app, string(b.region), port, healthy, weight, int64(softLimit), int64(hardLimit)} {
		t.written.set(b.id, columns[i], v)
	}
	return nil
}

// restrictToPOP writes that only one POP can reach a backend.
func (t *testbed) restrictToPOP(ctx context.Context, writer *pop, id, name string) error {
	if _, err := writer.db.ExecContext(ctx, "INSERT INTO backend_pops VALUES (?, ?)", id, name); err != nil {
		return fmt.Errorf("cannot assign backend %s to a POP: writing to the database of POP %s failed: %w", id, writer.name, err)
	}
	return nil
}

// set writes one column of a backend on a POP, as with sqlite3.
func (t *testbed) set(ctx context.Context, writer *pop, id, column string, value int64) error {
	if _, err := writer.db.ExecContext(ctx, "UPDATE backends SET "+column+"=? WHERE id=?", value, id); err != nil {
		return fmt.Errorf("cannot write backend %s on POP %s: %w", id, writer.name, err)
	}
	t.written.set(id, column, value)
	return nil
}

// drain turns the draining of all backends of a region on or off.
func (t *testbed) drain(ctx context.Context, writer *pop, region geo.Region, on bool) error {
	draining := int64(0)
	if on {
		draining = 1
	}
	_, err := writer.db.ExecContext(ctx, `INSERT INTO backend_options (id, draining) SELECT id, ? FROM backends WHERE region=? AND app=?
		ON CONFLICT (id) DO UPDATE SET draining=excluded.draining`, draining, string(region), app)
	if err != nil {
		return fmt.Errorf("cannot drain region %s on POP %s: %w", region, writer.name, err)
	}
	for _, id := range t.idsIn(region) {
		t.written.set(id, "draining", draining)
	}
	return nil
}
