package replication

import (
	"context"
	"crypto/ed25519"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/edgeproxy/edgeproxy/crdt/sqlite"
	"github.com/edgeproxy/edgeproxy/gossip/identity"
	"github.com/edgeproxy/edgeproxy/gossip/membership"
	"github.com/edgeproxy/edgeproxy/internal/system/atomicfile"
)

const (
	cutOffDuration = 10 * time.Minute // for the operator to compare fingerprints
	cleanUpTimeout = 4 * time.Second  // within a handshake

	// hubGrace is the time for which a POP that is cut off stays in the overlay. It may be the hub through
	// which the cut-off reaches the other POPs, and packets flow only if all use the same hub.
	hubGrace = time.Second
)

// Steps of an expulsion. The POP that runs the command takes each on all POPs before it begins the next.
const (
	stepCutOff = "cut-off" // reject the named POPs
	stepCancel = "cancel"  // end stepCutOff
	stepStage  = "stage"   // accept the new key besides the old ones
	stepFinish = "finish"  // accept only the new key, and remove all POPs that did not get it
)

// expelRequest is one step, as one POP sends it to another.
type expelRequest struct {
	Step    string                       `json:"step"`
	Names   []string                     `json:"names"`             // of the expelled POPs
	Staying map[string]ed25519.PublicKey `json:"staying,omitempty"` // stepStage: as the operator has confirmed them
	Sealed  []byte                       `json:"sealed,omitempty"`  // stepStage: the next keyring
}

// expelRecord is the content of <db>.expel: the last expulsion that was staged on this POP.
type expelRecord struct {
	Names   []string                     `json:"names"`
	Staying map[string]ed25519.PublicKey `json:"staying"`
	KeyID   string                       `json:"key"`     // of the new cluster key
	Removed []string                     `json:"removed"` // the POPs that did not get the key; set with Done
	Done    bool                         `json:"done"`    // their rows are deleted
}

// cutOff is the first step of an expulsion. A restart ends it.
type cutOff struct {
	names []string
	since time.Time
	until time.Time
}

// activeNames returns the POPs that are cut off now. c may be nil.
func (c *cutOff) activeNames() []string {
	if c == nil || time.Now().After(c.until) {
		return nil
	}
	return c.names
}

// expulsion is this POP's part in expelling others, whichever POP runs the command. It is safe for
// concurrent use.
type expulsion struct {
	r    *Replication
	file string

	leading atomic.Bool // this POP runs the command now
	cutOff  atomic.Pointer[cutOff]

	mu     sync.Mutex                  // held while the record changes
	record atomic.Pointer[expelRecord] // never nil
}

func openExpulsion(r *Replication) (*expulsion, error) {
	e := &expulsion{r: r, file: r.cfg.Settings.DBPath + ".expel"}
	record := &expelRecord{Done: true}
	body, err := os.ReadFile(e.file)
	if err == nil {
		err = json.Unmarshal(body, record)
	}
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, fmt.Errorf("cannot read %s: %w: remove the file, and run \"edgeproxy pop expel\" again if the last expulsion did not succeed", e.file, err)
	}
	e.record.Store(record)
	return e, nil
}

// Handle takes a step that another POP asks for. It does not compare the caller's key with pop_keys,
// which the expelled POP can have changed.
func (e *expulsion) Handle(caller identity.Peer, body []byte) error {
	var request expelRequest
	if err := json.Unmarshal(body, &request); err != nil {
		return err
	}
	if err := e.Admit(caller.Node, caller.ClusterKey); err != nil {
		return err
	}
	if e.leading.Load() {
		return errors.New("\"edgeproxy pop expel\" is already running on this POP")
	}
	e.mu.Lock()
	defer e.mu.Unlock()
	if !e.r.clusterKeys.Credentials.Accepts(caller.ClusterKey) { // the handshake may be older than the last switch
		return identity.ErrNoCommonKey
	}
	e.r.log.Warn().Str("peer", caller.Node).Str("step", request.Step).Strs("expelled", request.Names).Msg("another POP is expelling POPs from the mesh")
	return e.takeLocked(request)
}

// take takes a step for a command on this POP.
func (e *expulsion) take(request expelRequest) error {
	e.mu.Lock()
	defer e.mu.Unlock()
	return e.takeLocked(request)
}

func (e *expulsion) takeLocked(request expelRequest) error {
	if e.r.clusterKeys.StoredID() != "" {
		return errors.New(e.r.clusterKeys.unconfirmedText())
	}
	defer e.r.Membership.Refresh()
	switch request.Step {
	case stepCutOff:
		e.cutOffLocked(request.Names)
		return nil
	case stepCancel:
		e.cutOff.Store(nil)
		return nil
	case stepStage:
		return e.stageLocked(request)
	case stepFinish:
		return e.finishLocked()
	}
	return fmt.Errorf("unknown expulsion step %.32q in a request from another POP: upgrade this POP", request.Step)
}

func (e *expulsion) cutOffLocked(names []string) {
	next := &cutOff{names: names, since: time.Now(), until: time.Now().Add(cutOffDuration)}
	if last := e.cutOff.Load(); last != nil && slices.Equal(last.activeNames(), names) {
		next.since = last.since
	}
	e.cutOff.Store(next)
	e.r.streams.Disconnect(func(p identity.Peer) bool { return slices.Contains(names, p.Node) })
	time.AfterFunc(hubGrace, e.r.Membership.Refresh)
}

func (e *expulsion) stageLocked(request expelRequest) error {
	doc, err := e.r.key.Unseal(request.Sealed)
	if err != nil {
		return err
	}
	next, err := identity.DecodeKeyring(doc)
	if err != nil {
		return err
	}
	if err := e.saveLocked(&expelRecord{Names: request.Names, Staying: request.Staying, KeyID: next.Primary().ID()}); err != nil {
		return err
	}
	return e.r.clusterKeys.Stage(next)
}

// finishLocked returns when the removed POPs are out of the routing snapshot.
func (e *expulsion) finishLocked() error {
	ctx, cancel := context.WithTimeout(context.Background(), 2*cleanUpTimeout)
	defer cancel()
	if err := e.cleanUpLocked(ctx); err != nil {
		return err
	}
	if !e.record.Load().Done {
		return errors.New("this POP has not switched to the new cluster key")
	}
	return nil
}

func (e *expulsion) saveLocked(record *expelRecord) error {
	err := atomicfile.WriteJSON(e.file, record)
	if err == nil {
		e.record.Store(record)
	}
	return err
}

// Admit returns an error if a peer is cut off. Two POPs agree on a staged key only if one of them has
// switched to it, so this POP then switches too. That completes an expulsion whose POP was killed.
func (e *expulsion) Admit(name, clusterKey string) error {
	if record := e.record.Load(); !record.Done && clusterKey == record.KeyID {
		if err := e.r.clusterKeys.Switch(clusterKey); err != nil {
			return err
		}
		ctx, cancel := context.WithTimeout(context.Background(), cleanUpTimeout)
		defer cancel()
		_ = e.CleanUp(ctx) // the maintenance tries again, and logs
	}
	if slices.Contains(e.cutOff.Load().activeNames(), name) || slices.Contains(e.stagedNames(), name) {
		return fmt.Errorf("%s is expelled from the mesh", name)
	}
	return nil
}

// stagedNames returns the POPs that are expelled by the staged keyring, if there is one.
func (e *expulsion) stagedNames() []string {
	if e.r.clusterKeys.staged.Load() == nil {
		return nil
	}
	return e.record.Load().Names
}

// Excludes reports whether a POP counts as left: it is cut off, or was removed and has not joined again.
func (e *expulsion) Excludes(name string) bool {
	c := e.cutOff.Load()
	return slices.Contains(c.activeNames(), name) && time.Since(c.since) >= hubGrace || slices.Contains(e.stagedNames(), name) || e.isRemoved(name)
}

func (e *expulsion) isRemoved(name string) bool {
	return slices.Contains(e.record.Load().Removed, name) && !e.r.db.KnownKeys.Contains(name)
}

// CleanUp removes the POPs that did not get the new key, if this POP has switched to it and has not done so.
func (e *expulsion) CleanUp(ctx context.Context) error {
	if e.record.Load().Done {
		return nil
	}
	e.mu.Lock()
	defer e.mu.Unlock()
	return e.cleanUpLocked(ctx)
}

// cleanUpLocked runs on every POP, because each can have rows of the expelled POP that the others lack.
func (e *expulsion) cleanUpLocked(ctx context.Context) error {
	r, record := e.r, *e.record.Load()
	if record.Done || !r.clusterKeys.Credentials.Keyring().Knows(record.KeyID) {
		return nil
	}
	r.streams.Disconnect(func(p identity.Peer) bool { return !p.Key.Equal(record.Staying[p.Node]) })
	record.Removed = slices.DeleteFunc(append(r.allNames(), record.Names...), func(name string) bool { return record.Staying[name] != nil })
	slices.Sort(record.Removed)
	record.Removed, record.Done = slices.Compact(record.Removed), true
	err := r.write(ctx, func(tx *sqlite.Tx) error {
		return errors.Join(r.forgetter.deleteRows(tx, record.Removed), putKeys(tx, record.Staying))
	})
	if err == nil {
		err = r.db.Loader.Refresh(ctx)
	}
	if err != nil {
		return err
	}
	for _, name := range record.Removed {
		r.db.KnownKeys.Forget(name)
		_ = r.knownPeers.Remove(name) // Update tries it again, and its error is logged
	}
	if err := e.saveLocked(&record); err != nil {
		return err
	}
	e.cutOff.Store(nil)
	r.Membership.Refresh()
	r.log.Warn().Strs("expelled", record.Names).Strs("removed", record.Removed).Str("key", record.KeyID).Msg("POPs expelled, cluster key replaced")
	return nil
}

// putKeys writes the rows of pop_keys that differ from these keys.
func putKeys(tx *sqlite.Tx, keys map[string]ed25519.PublicKey) error {
	for name, key := range keys {
		text := base64.RawStdEncoding.EncodeToString(key)
		row, found, err := tx.Get(sqlite.PopKeys, name)
		if err == nil && (!found || sqlite.PopKeys.Value(row, "public_key") != text) {
			err = tx.Put(sqlite.PopKeys, name, map[string]any{"public_key": text})
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// allNames returns the names of all POPs that this one knows of from any source, sorted.
func (r *Replication) allNames() []string {
	names := slices.AppendSeq(r.knownPeers.Names(), maps.Keys(r.db.KnownKeys.PublicKeys()))
	for _, x := range r.Membership.pool.Members() {
		names = append(names, x.Name)
	}
	for _, p := range r.cfg.Overlay.POPs() {
		names = append(names, p.Name)
	}
	slices.Sort(names)
	return slices.Compact(names)
}

// ForgetFailed deletes the removed POPs from the membership when that has noticed their silence.
func (e *expulsion) ForgetFailed(members []membership.Member) {
	var broadcasts sync.WaitGroup
	defer broadcasts.Wait()
	for _, x := range members {
		if !isRunning(x) && e.isRemoved(x.Name) {
			broadcasts.Go(func() { _ = e.r.Membership.pool.Forget(x.Name) }) // fails if another POP was faster
		}
	}
}

// incomplete returns the names of the POPs whose expulsion has begun and is not complete.
func (e *expulsion) incomplete() []string {
	if names := e.cutOff.Load().activeNames(); len(names) > 0 {
		return names
	}
	return e.stagedNames()
}
