package admin_test

import (
	"context"
	"errors"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/crdt"
	"github.com/edgeproxy/edgeproxy/crdt/history"
	"github.com/edgeproxy/edgeproxy/crdt/sqlite"
	"github.com/edgeproxy/edgeproxy/geo"
	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/node/internal/admin"
	"github.com/edgeproxy/edgeproxy/node/internal/meshwide"
	"github.com/edgeproxy/edgeproxy/node/internal/registry"
	"github.com/edgeproxy/edgeproxy/node/internal/tables"
	"github.com/edgeproxy/edgeproxy/proxy"
	"github.com/edgeproxy/edgeproxy/proxy/route"
	"github.com/edgeproxy/edgeproxy/proxy/route/affinity"
	"github.com/rs/zerolog"
)

// setUp has the commands from before a partition, and those that its sides choose from.
type setUp struct {
	name            string
	steps, commands []command
}

// state is a stopped POP.
type state struct {
	command  command
	file     []byte
	life     sqlite.Life
	now      int64
	delta    crdt.Delta // what its command has written
	changes  []string   // of its command
	view     *view
	isForced bool // its command was refused, and has got --force
}

// pop is a database with the functions of the API, and without sockets.
type pop struct {
	admin.Admin
	tokens admin.Tokens
	store  *sqlite.Store
	router *route.Router
	path   string
	life   sqlite.Life
	now    int64

	isCutOff bool // it has a peer that is silent
	isForced bool // its commands have --force
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func (s *state) open(t *testing.T, after time.Duration) *pop {
	dir, err := os.MkdirTemp("", "merges") // not t.TempDir, which would keep thousands of files until the end
	must(t, err)
	p := &pop{path: filepath.Join(dir, "routing.db"), life: s.life, now: s.now + after.Milliseconds(), router: route.NewRouter(affinity.NewAddresses(0, 0))}
	if s.file != nil {
		must(t, os.WriteFile(p.path, s.file, 0o600))
	}
	p.store, err = sqlite.Open(t.Context(), p.path)
	must(t, err)
	_, err = p.store.Replicate(t.Context(), sqlite.Replication{Life: p.life, History: true, Now: func() int64 { return p.now },
		Save: func(l sqlite.Life) error { p.life = l; return nil }})
	must(t, err)
	p.Admin = admin.New(admin.Config{Listen: ":8080", Now: p.time, Peers: p}, p.router, p)
	p.tokens = admin.NewTokens(p.router, p.Write, p.time)
	return p
}

func (p *pop) time() time.Time              { return time.UnixMilli(p.now) }
func (p *pop) Store() *sqlite.Store         { return p.store }
func (p *pop) Registry() *registry.Registry { return nil }
func (p *pop) Lookup(netip.Addr) geo.Place  { return geo.Place{} }

func (p *pop) HasPeers() bool { return p.isCutOff }

func (p *pop) CatchUp(context.Context) ([]string, error) { return []string{"far"}, nil }

func (p *pop) rules() *meshwide.ClientRules {
	return meshwide.NewClientRules(meshwide.ClientRulesConfig{Now: p.time, Write: p.Write}, p.router, proxy.New(proxy.Config{}, p.router, p, zerolog.Nop()))
}

func (p *pop) Write(ctx context.Context, fn func(*sqlite.Tx) error) error {
	return errors.Join(p.store.Write(history.WithAuthor(ctx, history.Author{Via: history.ViaCLI}), fn), p.refresh(ctx))
}

func (p *pop) refresh(ctx context.Context) error {
	image, err := p.store.Read(ctx)
	if err == nil {
		p.router.Update(tables.FromImage(mesh.POP{}, image, nil), p.time())
	}
	return err
}

func (p *pop) run(ctx context.Context, c command) error {
	p.now += 100
	if err := errors.Join(p.refresh(ctx), c.do(ctx, p)); err != nil {
		return err
	}
	for {
		if d, err := p.store.Fold(ctx); err != nil || len(d.Ranges) == 0 {
			return errors.Join(err, p.refresh(ctx))
		}
	}
}

func (p *pop) since(t *testing.T, heads crdt.VersionVector) crdt.Delta {
	d, _, err := p.store.Since(t.Context(), heads, 1<<20)
	must(t, err)
	d.Atomic, d.Declared = true, map[string]bool{}
	for _, table := range p.store.Tables() {
		d.Declared[table] = true
	}
	return d
}

// changeIDs returns the ids of the history, the latest first.
func (p *pop) changeIDs(t *testing.T) (ids []string) {
	changes, err := p.store.Changes(t.Context(), sqlite.ChangeQuery{Limit: 100})
	must(t, err)
	for _, c := range changes {
		ids = append(ids, c.ID)
	}
	return ids
}

func (p *pop) apply(t *testing.T, d crdt.Delta) {
	applied, err := p.store.Apply(t.Context(), "", d)
	if err != nil || applied.Held > 0 || applied.Refused != nil {
		t.Fatalf("%v, %d held, refused %v", err, applied.Held, applied.Refused)
	}
}

func (p *pop) stop(t *testing.T) *state {
	image, err := p.store.Read(t.Context())
	must(t, errors.Join(err, p.store.End(t.Context()), p.store.Close()))
	file, err := os.ReadFile(p.path)
	must(t, errors.Join(err, os.RemoveAll(filepath.Dir(p.path))))
	return &state{file: file, life: p.life, now: p.now, view: viewOfImage(image)}
}

// build returns POPs that all have the rows of the set-up.
func (s setUp) build(t *testing.T, names ...string) (all []*state) {
	var rows crdt.Delta
	for i, name := range names {
		p := (&state{life: sqlite.Life{Node: name}, now: time.Now().UnixMilli()}).open(t, 0)
		if i == 0 {
			must(t, p.run(t.Context(), then(s.steps...)))
			rows = p.since(t, nil)
		} else {
			p.now = all[0].now
			p.apply(t, rows)
		}
		all = append(all, p.stop(t))
	}
	return all
}

// run returns the state after a command at a POP that is cut off, or nil if the command fails or writes nothing. If it is
// refused for the silent peer, it runs again with --force.
func (s *state) run(t *testing.T, c command, after time.Duration) *state {
	next, err := s.try(t, c, after, false)
	if err != nil && strings.Contains(err.Error(), "POP far does not answer") {
		next, err = s.try(t, c, after, true)
		must(t, err)
	}
	return next
}

func (s *state) try(t *testing.T, c command, after time.Duration, isForced bool) (*state, error) {
	p := s.open(t, after)
	p.isCutOff, p.isForced = true, isForced
	heads, err := p.store.Heads(t.Context())
	must(t, err)
	earlier := len(p.changeIDs(t))
	err = p.run(t.Context(), c)
	ids := p.changeIDs(t)
	delta, next := p.since(t, heads), p.stop(t)
	if err != nil || len(delta.Records) == 0 {
		return nil, err
	}
	next.command, next.delta, next.changes, next.isForced = c, delta, ids[:len(ids)-earlier], isForced
	return next, nil
}

// sides returns the states that the commands lead to at one POP, and a little later at another.
func (s setUp) sides(t *testing.T) (base *state, earlier, later []*state) {
	pops := s.build(t, "a", "b")
	for _, c := range s.commands {
		if a := pops[0].run(t, c, 5*time.Second); a != nil {
			earlier, later = append(earlier, a), append(later, pops[1].run(t, c, 10*time.Second))
		}
	}
	return pops[0], earlier, later
}

// merge returns what a POP serves after it has got the changes of others.
func (s *state) merge(t *testing.T, others ...*state) *view {
	p := s.openMerged(t, others...)
	defer p.discard(t)
	return p.view(t)
}

// mergeAndUndo is merge, and also returns what the POP serves after it has then undone some changes.
func (s *state) mergeAndUndo(t *testing.T, other *state, changes []string) (merged, undone *view) {
	p := s.openMerged(t, other)
	defer p.discard(t)
	merged = p.view(t)
	must(t, undoChange(changes...).do(t.Context(), p))
	return merged, p.view(t)
}

func (s *state) openMerged(t *testing.T, others ...*state) *pop {
	p := s.open(t, time.Minute)
	for _, other := range others {
		p.apply(t, other.delta)
	}
	return p
}

func (p *pop) discard(t *testing.T) {
	must(t, errors.Join(p.store.Close(), os.RemoveAll(filepath.Dir(p.path))))
}

func (p *pop) view(t *testing.T) *view {
	image, err := p.store.Read(t.Context())
	must(t, err)
	v := viewOfImage(image)
	for _, n := range p.store.ConflictNotes(p.time()) {
		v.notes = append(v.notes, n.Text)
	}
	return v
}

// inserts reports whether the command has written all columns of a row.
func (s *state) inserts(key crdt.Key) bool {
	return slices.ContainsFunc(s.delta.Records, func(r crdt.Record) bool {
		return r.Key == key && r.Live() && !slices.ContainsFunc(r.Cells, func(c crdt.Cell) bool {
			return c.Stamp != r.Newest() && !strings.HasPrefix(c.Column, "crdt_")
		})
	})
}

func (s *state) removes(key crdt.Key) bool {
	return slices.ContainsFunc(s.delta.Records, func(r crdt.Record) bool { return r.Key == key && !r.Live() })
}
