package meshwide

import (
	"context"
	"crypto/rand"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"
	"unicode"

	"github.com/edgeproxy/edgeproxy/api"
	"github.com/edgeproxy/edgeproxy/crdt/sqlite"
	"github.com/edgeproxy/edgeproxy/gossip/poplist"
	"github.com/edgeproxy/edgeproxy/gossip/questions"
	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/rs/zerolog"
)

// Purges makes all POPs drop cached answers.
//
//	p := meshwide.NewPurges(cfg, exchange, log)
//	p.SetRows(rows) // after each read of the table purges
//	go p.Run(ctx)   // deletes old rows
//	result, err := p.Purge(ctx, api.Purge{App: "web", Wait: 5000})
//
// A purge is a replicated row with a random id, so it also reaches a POP that was cut off. A POP purges when it sees
// an id for the first time, and again after ten seconds. Rows never change: a later purge that covers one deletes it.

const (
	rowLifetime = 25 * time.Hour   // longer than any answer stays in a cache
	replicaLag  = 10 * time.Second // until a purge is repeated: the app may have answered from a replica that lags
	maxRows     = 1000             // of one app
	maxAtOnce   = 50               // new rows of one app, as after a partition; for more, all of the app is dropped
	maxText     = 2048             // bytes of the prefixes and tags of one purge
)

// PurgesConfig has the parts of a POP that purges need.
type PurgesConfig struct {
	Peers    poplist.Source
	Snapshot func() *mesh.Snapshot
	Now      func() time.Time // mesh time
	// Write runs fn in a transaction, and returns after SetRows has got the result.
	Write func(ctx context.Context, fn func(tx *sqlite.Tx) error) error
	// Drop drops the cached answers of an app that have one of the prefixes or tags, or all if it is given neither.
	Drop func(app string, prefixes, tags []string)
}

// row is a row of the table without its id and time. Spaces separate the items of its lists.
type row struct{ app, prefixes, tags string }

func parseRow(values []any) (id string, r row) {
	text := func(column string) string {
		if v := sqlite.Purges.Value(values, column); v != nil {
			return fmt.Sprintf("%s", v) // text or a blob
		}
		return ""
	}
	return text("id"), row{text("app"), text("prefixes"), text("tags")}
}

func (r row) isWholeApp() bool { return strings.TrimSpace(r.prefixes+r.tags) == "" }

func (r row) covers(other row) bool { return r == other || r == row{app: other.app} }

// Purges has the purges that a POP has applied. It is safe for concurrent use.
type Purges struct {
	cfg PurgesConfig
	ask questions.Ask[[]string, bool]
	log zerolog.Logger

	beforeStart map[string][]row // the recent rows of the first read, by app

	mu      sync.Mutex
	applied map[string]row // by id; nil before the first read
	changed chan struct{}  // is closed and replaced when applied changes
}

// NewPurges returns the purges of a POP. It does not call Drop before Run or the second call of SetRows.
func NewPurges(cfg PurgesConfig, x *questions.Exchange, log zerolog.Logger) *Purges {
	p := &Purges{cfg: cfg, log: log, changed: make(chan struct{})}
	p.ask = questions.Add(x, "purges", "purged", p.hasApplied)
	return p
}

// SetRows applies the rows that are new. Those of the first call are older than the cache.
func (p *Purges) SetRows(rows [][]any) {
	p.mu.Lock()
	defer p.mu.Unlock()
	applied, added := make(map[string]row, len(rows)), map[string][]row{}
	for _, values := range rows {
		id, _ := values[0].(string)
		r, known := p.applied[id]
		if !known {
			_, r = parseRow(values)
		}
		if !known && (p.applied != nil || p.age(values) < replicaLag) {
			added[r.app] = append(added[r.app], r)
		}
		applied[id] = r
	}
	if p.applied == nil {
		p.beforeStart = added
	} else if len(added) > 0 {
		p.drop(added)
		time.AfterFunc(replicaLag, func() { p.drop(added) })
	}
	close(p.changed)
	p.applied, p.changed = applied, make(chan struct{})
}

func (p *Purges) age(values []any) time.Duration {
	at, _ := sqlite.Purges.Value(values, "at_ms").(int64)
	return p.cfg.Now().Sub(time.UnixMilli(at))
}

func (p *Purges) drop(byApp map[string][]row) {
	for app, rows := range byApp {
		p.dropApp(app, rows)
	}
}

// dropApp applies the rows of an app in one pass through the cache.
func (p *Purges) dropApp(app string, rows []row) {
	var prefixes, tags []string
	for _, r := range rows {
		prefixes, tags = append(prefixes, strings.Fields(r.prefixes)...), append(tags, strings.Fields(r.tags)...)
	}
	if len(rows) > maxAtOnce || slices.ContainsFunc(rows, row.isWholeApp) {
		prefixes, tags = nil, nil
	}
	p.cfg.Drop(app, prefixes, tags)
	p.log.Debug().Str("app", app).Strs("prefixes", prefixes).Strs("tags", tags).Msg("cache purged")
}

// Purge carries out api.Client.Purge.
func (p *Purges) Purge(ctx context.Context, q api.Purge) (result api.Purged, err error) {
	r, snap := row{q.App, strings.Join(q.Prefixes, " "), strings.Join(q.Tags, " ")}, p.cfg.Snapshot()
	if err := check(q, r); err != nil {
		return result, err
	}
	service, found := snap.BackendService(q.App)
	if !found {
		return result, api.NotFound("service", q.App)
	}
	id := strings.ToLower(rand.Text())
	if err := p.cfg.Write(ctx, func(tx *sqlite.Tx) error { return p.add(tx, id, r) }); err != nil {
		return result, err
	}
	result = p.await(ctx, id, r, time.Duration(q.Wait)*time.Millisecond)
	related := slices.Concat([]string{service.App}, snap.Sites[q.App], service.Routes.Targets())
	if !slices.ContainsFunc(related, func(app string) bool { return snap.Service(app).Cache }) {
		result.Warnings = []string{fmt.Sprintf("%s has no cache; to turn it on: edgeproxy service set %[1]s --cache", service.App)}
	}
	return result, nil
}

func check(q api.Purge, r row) error {
	const emptyList = "the list is empty; to purge all of the app, leave it out"
	switch {
	case q.App == "":
		return &mesh.FieldError{Field: "app", Message: "is missing"}
	case q.Wait < 0 || q.Wait > api.MaxPurgeWait.Milliseconds():
		return &mesh.FieldError{Field: "wait_ms", Message: fmt.Sprintf("%d is not between 0 and %d", q.Wait, api.MaxPurgeWait.Milliseconds())}
	case q.Prefixes != nil && len(q.Prefixes)+len(q.Tags) == 0:
		return &mesh.FieldError{Field: "prefixes", Message: emptyList}
	case q.Tags != nil && len(q.Prefixes)+len(q.Tags) == 0:
		return &mesh.FieldError{Field: "tags", Message: emptyList}
	case len(r.prefixes) > maxText:
		return &mesh.FieldError{Field: "prefixes", Message: fmt.Sprintf("they have more than %d bytes in all; use several purges", maxText)}
	case len(r.tags) > maxText:
		return &mesh.FieldError{Field: "tags", Message: fmt.Sprintf("they have more than %d bytes in all; use several purges", maxText)}
	}
	for _, prefix := range q.Prefixes {
		if why := prefixMistake(prefix); why != "" {
			return &mesh.FieldError{Field: "prefixes", Message: fmt.Sprintf("%.80q is not the start of a path, such as /blog; %s", prefix, why)}
		}
	}
	for _, tag := range q.Tags {
		if !isWord(tag) || strings.Contains(tag, ",") {
			return &mesh.FieldError{Field: "tags", Message: fmt.Sprintf("%.80q is not one tag, such as post-7: a tag has no space and no comma", tag)}
		}
	}
	return nil
}

// prefixMistake returns the remedy for a prefix that would match nothing, or "".
func prefixMistake(prefix string) string {
	switch {
	case !strings.HasPrefix(prefix, "/"):
		return "begin it with a slash, and give no host"
	case !isWord(prefix):
		return "write a space as %20"
	case strings.Contains(prefix, "*"):
		return "leave the star out"
	case strings.Contains(prefix, "#"):
		return "leave out the part from #"
	case strings.Contains(prefix, ",/"):
		return "give several paths as one prefix each"
	}
	return ""
}

func isWord(text string) bool {
	return len(strings.Fields(text)) == 1 && !strings.ContainsFunc(text, unicode.IsControl) && text == strings.TrimSpace(text)
}

// add writes a row, and deletes those that it covers. If the app has too many, the row purges all of it.
func (p *Purges) add(tx *sqlite.Tx, id string, r row) error {
	all, err := tx.Rows(sqlite.Purges)
	if err != nil {
		return err
	}
	others := 0
	for _, values := range all {
		if _, old := parseRow(values); old.app == r.app && !r.covers(old) {
			others++
		}
	}
	if others >= maxRows {
		r = row{app: r.app}
	}
	for _, values := range all {
		if oldID, old := parseRow(values); r.covers(old) {
			if _, err := tx.Delete(sqlite.Purges, oldID); err != nil {
				return err
			}
		}
	}
	return tx.Put(sqlite.Purges, id, map[string]any{"app": r.app, "prefixes": r.prefixes, "tags": r.tags, "at_ms": p.cfg.Now().UnixMilli()})
}

// Run purges what the start calls for. Then it deletes the rows that no cache needs, once an hour, until ctx ends.
func (p *Purges) Run(ctx context.Context) {
	p.purgeAfterStart(ctx)
	for hours := time.Tick(time.Hour); ; {
		select {
		case <-ctx.Done():
			return
		case <-hours:
		}
		p.mu.Lock()
		hasRows := len(p.applied) > 0
		p.mu.Unlock()
		if !hasRows {
			continue
		}
		if err := p.cfg.Write(ctx, p.deleteOld); err != nil && ctx.Err() == nil {
			p.log.Warn().Err(err).Msg("cannot delete the rows of old purges, trying again in an hour")
		}
	}
}

func (p *Purges) deleteOld(tx *sqlite.Tx) error {
	all, err := tx.Rows(sqlite.Purges)
	for _, values := range all {
		if id, _ := parseRow(values); err == nil && p.age(values) > rowLifetime {
			_, err = tx.Delete(sqlite.Purges, id)
		}
	}
	return err
}
