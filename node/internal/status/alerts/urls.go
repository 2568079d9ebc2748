package alerts

import (
	"context"
	"crypto/ed25519"
	"errors"
	"fmt"
	"maps"
	"net/url"
	"slices"
	"time"

	"github.com/edgeproxy/edgeproxy/crdt/sqlite"
	"github.com/edgeproxy/edgeproxy/gossip/identity"
	"github.com/edgeproxy/edgeproxy/gossip/poplist"
	"github.com/edgeproxy/edgeproxy/internal/loops"
)

const (
	shareTurn  = 250 * time.Millisecond // for each POP before this one, so that not all write the same copy
	shareTime  = 20 * time.Second       // in which a new POP should get its copies
	orphanTime = 10 * time.Minute       // before an unused copy is deleted; its alert or its key may be on the way
)

var errNoURL = errors.New("this POP lacks its URL, as after an undo or a restore; remove the alert and add it again")

var errReadOnly = errors.New("a POP with a read-only database has no key for its URL; make the database writable, and restart the POP")

// copyID has the POP's key and not its name, so that a replaced machine gets a new copy.
func copyID(urlID string, key ed25519.PublicKey) string { return fmt.Sprintf("%s/%x", urlID, key) }

// popKeys returns the keys of all POPs, or none if the database is read-only.
func (a *Alerts) popKeys() []ed25519.PublicKey {
	if repl := a.cfg.DB.Replication(); repl != nil {
		return slices.Collect(maps.Values(repl.PublicKeys()))
	}
	return nil
}

// ownCopy returns the URL as it is encrypted for this POP, or nil.
func (a *Alerts) ownCopy(r receiver) []byte {
	if repl := a.cfg.DB.Replication(); repl != nil {
		return a.currentRows().copies[copyID(r.urlID, repl.Key().Public())]
	}
	return nil
}

func (a *Alerts) url(r receiver) (*url.URL, error) {
	sealed := a.ownCopy(r)
	if sealed == nil {
		return nil, errNoURL
	}
	text, err := a.cfg.DB.Replication().Key().Unseal(sealed)
	to, parseErr := url.Parse(string(text))
	if err != nil || parseErr != nil {
		return nil, errNoURL
	}
	return to, nil
}

// AwaitsURLs reports whether this POP lacks the URL of an alert, and a living POP has it.
func (a *Alerts) AwaitsURLs() bool {
	rows, repl := a.currentRows(), a.cfg.DB.Replication()
	if repl == nil {
		return false
	}
	keys := repl.PublicKeys()
	for _, r := range rows.receivers {
		hasCopy := func(p poplist.POP) bool { return rows.copies[copyID(r.urlID, keys[p.Name])] != nil }
		if a.ownCopy(r) == nil && slices.ContainsFunc(a.senders(), hasCopy) {
			return true
		}
	}
	return false
}

// seal returns a copy of the URL for each key, by copyID. It leaves out an invalid key, whose POP then warns.
func seal(urlID string, to *url.URL, keys []ed25519.PublicKey) map[string][]byte {
	copies := map[string][]byte{}
	for _, key := range keys {
		if sealed, err := identity.Seal(key, []byte(to.String())); err == nil {
			copies[copyID(urlID, key)] = sealed
		}
	}
	return copies
}

// missingCopies returns the copies that other POPs lack, and that this POP can make.
func (a *Alerts) missingCopies() map[string][]byte {
	rows, missing := a.currentRows(), map[string][]byte{}
	for _, r := range rows.receivers {
		hasCopy := func(key ed25519.PublicKey) bool { return rows.copies[copyID(r.urlID, key)] != nil }
		keys := slices.DeleteFunc(a.popKeys(), hasCopy)
		if len(keys) == 0 {
			continue
		}
		if to, err := a.url(r); err == nil {
			maps.Copy(missing, seal(r.urlID, to, keys))
		}
	}
	return missing
}

// shareURLs gives new POPs their copies.
func (a *Alerts) shareURLs(ctx context.Context) error {
	if len(a.missingCopies()) == 0 || !loops.Sleep(ctx, time.Duration(a.position())*shareTurn) {
		return nil
	}
	missing := a.missingCopies()
	return a.cfg.DB.Write(ctx, func(tx *sqlite.Tx) error { return putCopies(tx, missing) })
}

// orphans has the copies whose alert or POP is gone, by copyID, with the time at which that was first seen.
type orphans map[string]time.Time

// update finds the current orphans, and returns those that are old enough to be deleted.
func (o orphans) update(rows rows, keys []ed25519.PublicKey, now time.Time) (expired []string) {
	unused := maps.Clone(rows.copies)
	for _, r := range rows.receivers {
		for _, key := range keys {
			delete(unused, copyID(r.urlID, key))
		}
	}
	maps.DeleteFunc(o, func(id string, _ time.Time) bool { return unused[id] == nil })
	for id := range unused {
		if since, known := o[id]; !known {
			o[id] = now
		} else if now.Sub(since) > orphanTime {
			expired = append(expired, id)
		}
	}
	return expired
}

func (a *Alerts) deleteOrphans(ctx context.Context, o orphans) error {
	expired := o.update(a.currentRows(), a.popKeys(), time.Now())
	if len(expired) == 0 {
		return nil
	}
	return a.cfg.DB.Write(ctx, func(tx *sqlite.Tx) error { return deleteCopies(tx, expired) })
}

func putCopies(tx *sqlite.Tx, copies map[string][]byte) error {
	for id, sealed := range copies {
		if err := tx.Put(sqlite.AlertURLs, id, map[string]any{"sealed": sealed}); err != nil {
			return err
		}
	}
	return nil
}

func deleteCopies(tx *sqlite.Tx, ids []string) error {
	for _, id := range ids {
		if _, err := tx.Delete(sqlite.AlertURLs, id); err != nil {
			return err
		}
	}
	return nil
}
