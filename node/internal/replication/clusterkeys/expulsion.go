package clusterkeys

import (
	"context"
	"crypto/ed25519"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/edgeproxy/edgeproxy/config"
	"github.com/edgeproxy/edgeproxy/gossip/identity"
	"github.com/edgeproxy/edgeproxy/gossip/membership"
	"github.com/edgeproxy/edgeproxy/internal/disk"
	"github.com/rs/zerolog"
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

// Expulsion is this POP's part in expelling others, whichever POP runs the command. It is safe for
// concurrent use.
type Expulsion struct {
	keys *Keys
	own  *identity.Node
	mesh Mesh
	file string
	log  zerolog.Logger

	leading atomic.Bool // this POP runs the command now
	cutOff  atomic.Pointer[cutOff]

	mu     sync.Mutex                  // held while the record changes
	record atomic.Pointer[expelRecord] // never nil
}

// OpenExpulsion continues with the last expulsion that was staged on this POP, whose identity key is own. It calls
// nothing in mesh.
func OpenExpulsion(cfg *config.Config, keys *Keys, own *identity.Node, mesh Mesh, log zerolog.Logger) (*Expulsion, error) {
	e := &Expulsion{keys: keys, own: own, mesh: mesh, file: cfg.DBPath + ".expel", log: log}
	record := &expelRecord{Done: true}
	body, err := disk.ReadFile(e.file)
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
func (e *Expulsion) Handle(caller identity.Peer, body []byte) error {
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
	if !e.keys.Credentials.Accepts(caller.ClusterKey) { // the handshake may be older than the last switch
		return identity.ErrNoCommonKey
	}
	e.log.Warn().Str("peer", caller.Node).Str("step", request.Step).Strs("expelled", request.Names).Msg("another POP is expelling POPs from the mesh")
	return e.takeLocked(request)
}

// take takes a step for a command on this POP.
func (e *Expulsion) take(request expelRequest) error {
	e.mu.Lock()
	defer e.mu.Unlock()
	return e.takeLocked(request)
}

func (e *Expulsion) takeLocked(request expelRequest) error {
	if e.keys.StoredID() != "" {
		return errors.New(e.keys.UnconfirmedText())
	}
	defer e.mesh.Members.Refresh()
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

func (e *Expulsion) cutOffLocked(names []string) {
	next := &cutOff{names: names, since: time.Now(), until: time.Now().Add(cutOffDuration)}
	if last := e.cutOff.Load(); last != nil && slices.Equal(last.activeNames(), names) {
		next.since = last.since
	}
	e.cutOff.Store(next)
	e.mesh.Streams.Disconnect(func(p identity.Peer) bool { return slices.Contains(names, p.Node) })
	time.AfterFunc(hubGrace, e.mesh.Members.Refresh)
}

func (e *Expulsion) stageLocked(request expelRequest) error {
	doc, err := e.own.Unseal(request.Sealed)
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
	return e.keys.stage(next)
}

// finishLocked returns when the removed POPs are out of the routing snapshot.
func (e *Expulsion) finishLocked() error {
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

func (e *Expulsion) saveLocked(record *expelRecord) error {
	err := disk.WriteJSON(e.file, record)
	if err == nil {
		e.record.Store(record)
	}
	return err
}

// Admit returns an error if a peer is cut off. Two POPs agree on a staged key only if one of them has
// switched to it, so this POP then switches too. That completes an expulsion whose POP was killed.
func (e *Expulsion) Admit(name, clusterKey string) error {
	if record := e.record.Load(); !record.Done && clusterKey == record.KeyID {
		if err := e.keys.switchTo(clusterKey); err != nil {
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
func (e *Expulsion) stagedNames() []string {
	if e.keys.staged.Load() == nil {
		return nil
	}
	return e.record.Load().Names
}

// Excludes reports whether a POP counts as left: it is cut off, or was removed and has not joined again.
func (e *Expulsion) Excludes(name string) bool {
	c := e.cutOff.Load()
	return slices.Contains(c.activeNames(), name) && time.Since(c.since) >= hubGrace || slices.Contains(e.stagedNames(), name) || e.IsRemoved(name)
}

// IsRemoved reports whether a POP did not get the key of the last expulsion, and has not joined again.
func (e *Expulsion) IsRemoved(name string) bool {
	return slices.Contains(e.record.Load().Removed, name) && !e.mesh.Identities.Contains(name)
}

// CleanUp removes the POPs that did not get the new key, if this POP has switched to it and has not done so.
func (e *Expulsion) CleanUp(ctx context.Context) error {
	if e.record.Load().Done {
		return nil
	}
	e.mu.Lock()
	defer e.mu.Unlock()
	return e.cleanUpLocked(ctx)
}

// cleanUpLocked runs on every POP, because each can have rows of the expelled POP that the others lack.
func (e *Expulsion) cleanUpLocked(ctx context.Context) error {
	record := *e.record.Load()
	if record.Done || !e.keys.Credentials.Keyring().Knows(record.KeyID) {
		return nil
	}
	e.mesh.Streams.Disconnect(func(p identity.Peer) bool { return !p.Key.Equal(record.Staying[p.Node]) })
	record.Removed = slices.DeleteFunc(append(e.mesh.Roster.Names(), record.Names...), func(name string) bool { return record.Staying[name] != nil })
	slices.Sort(record.Removed)
	record.Removed, record.Done = slices.Compact(record.Removed), true
	if err := e.mesh.Roster.Remove(ctx, record.Removed, record.Staying); err != nil {
		return err
	}
	if err := e.saveLocked(&record); err != nil {
		return err
	}
	e.cutOff.Store(nil)
	e.mesh.Members.Refresh()
	e.log.Warn().Strs("expelled", record.Names).Strs("removed", record.Removed).Str("key", record.KeyID).Msg("POPs expelled, cluster key replaced")
	return nil
}

// ForgetFailed deletes the removed POPs from the membership when that has noticed their silence.
func (e *Expulsion) ForgetFailed(members []membership.Member) {
	var broadcasts sync.WaitGroup
	defer broadcasts.Wait()
	for _, x := range members {
		isRunning := x.Status == membership.StatusAlive || x.Status == membership.StatusLeaving
		if !isRunning && e.IsRemoved(x.Name) {
			broadcasts.Go(func() { _ = e.mesh.Members.Forget(x.Name) }) // fails if another POP was faster
		}
	}
}

// Incomplete returns the names of the POPs whose expulsion has begun and is not complete.
func (e *Expulsion) Incomplete() []string {
	if names := e.cutOff.Load().activeNames(); len(names) > 0 {
		return names
	}
	return e.stagedNames()
}
