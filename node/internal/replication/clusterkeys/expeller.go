package clusterkeys

import (
	"context"
	"crypto/ed25519"
	"crypto/rand"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/edgeproxy/edgeproxy/api"
	"github.com/edgeproxy/edgeproxy/gossip"
	"github.com/edgeproxy/edgeproxy/gossip/identity"
	"github.com/edgeproxy/edgeproxy/gossip/membership"
	"github.com/edgeproxy/edgeproxy/gossip/poplist"
	"github.com/edgeproxy/edgeproxy/gossip/protocol"
	"github.com/edgeproxy/edgeproxy/internal/loops"
	"github.com/edgeproxy/edgeproxy/mesh"
	"golang.org/x/sync/errgroup"
)

const (
	maxCalls = 128 // POPs that are called at the same time

	// retryTime limits how long failed calls are repeated, for all steps after the confirmation. If the
	// expelled POP was a hub, the overlay loses packets until all POPs have tunnels with the next one.
	retryTime = time.Minute
	callPause = time.Second // before a call is repeated
)

// expeller runs "edgeproxy pop expel" on this POP. It sends each step to the other POPs on connections of
// their own, because the expelled POP can write to rows and to the membership. Type Expulsion takes the steps.
type expeller struct {
	local *Expulsion
	mesh  Mesh
	self  string            // the name of this POP
	names []string          // of the expelled POPs
	addrs map[string]string // of the record streams of all other POPs that have one
	alive map[string]bool   // the POPs that the membership lists as alive

	retryUntil time.Time // zero before the confirmation
}

// withExpeller calls do with an expeller for these names. Only one runs at a time.
func (e *Expulsion) withExpeller(names []string, do func(*expeller) error) error {
	if e.keys.Credentials.Keyring().Insecure() {
		return apiError(identity.ErrInsecure)
	}
	if slices.Contains(names, e.keys.node) {
		return fmt.Errorf("%w: %s is this POP itself: run \"edgeproxy pop expel\" on a POP that stays in the mesh", api.ErrConflict, e.keys.node)
	}
	if e.leading.Swap(true) {
		return fmt.Errorf("%w: \"edgeproxy pop expel\" is running already", api.ErrConflict)
	}
	defer e.leading.Store(false)
	return do(e.newExpeller(names))
}

// newExpeller returns an expeller that calls all known POPs and live members, except those with these names.
func (e *Expulsion) newExpeller(names []string) *expeller {
	addrs, alive := map[string]string{}, map[string]bool{}
	list := e.mesh.Peers.POPs() // it also knows of streams
	for _, p := range e.mesh.Peers.Known() {
		addrs[p.Node], alive[p.Node] = p.Addr, list.IsAlive(p.Node)
	}
	members := slices.DeleteFunc(e.mesh.Members.All(), func(x membership.Member) bool {
		return e.IsRemoved(x.Name) || e.keys.IsForeign(x)
	})
	for _, p := range poplist.New(members, nil, nil).Alive {
		if p.SyncAddr != "" {
			addrs[p.Name], alive[p.Name] = p.SyncAddr, true
		}
	}
	for _, name := range names {
		delete(addrs, name)
	}
	return &expeller{local: e, mesh: e.mesh, self: e.keys.node, names: names, addrs: addrs, alive: alive}
}

// CutOff carries out api.Client.CutOff.
func (e *Expulsion) CutOff(ctx context.Context, names []string) (plan api.Expulsion, err error) {
	err = e.withExpeller(names, func(x *expeller) error {
		plan, err = x.cutOff(ctx)
		return err
	})
	return plan, err
}

// CancelCutOff carries out api.Client.CancelCutOff.
func (e *Expulsion) CancelCutOff(ctx context.Context, names []string) error {
	return e.withExpeller(names, func(x *expeller) error {
		x.cancel(ctx)
		return nil
	})
}

// Expel carries out api.Client.Expel.
func (e *Expulsion) Expel(ctx context.Context, plan api.Expulsion) (done api.Expulsion, err error) {
	err = e.withExpeller(plan.Nodes, func(x *expeller) error {
		done, err = x.expel(context.WithoutCancel(ctx), plan.Staying) // each call has a time limit
		return err
	})
	return done, err
}

// cutOff makes all POPs reject the expelled ones, and returns the POPs that have answered.
func (e *expeller) cutOff(ctx context.Context) (api.Expulsion, error) {
	if lost := lostBehindNAT(e.mesh.Peers.POPs(), e.mesh.Peers.Paths(), e.names); lost != nil {
		return api.Expulsion{}, fmt.Errorf("%w: this POP and %s are behind different NATs, and no public POP would be left to connect them; "+
			"nothing was changed: add a public POP first, or also expel %[2]s", api.ErrConflict, strings.Join(lost, ", "))
	}
	answers := func(name string) bool { return e.alive[name] && !slices.Contains(e.names, name) }
	if err := refuseTooOld(e.mesh.Peers.POPs(), answers); err != nil {
		return api.Expulsion{}, fmt.Errorf("%w; nothing was changed", err)
	}
	request := expelRequest{Step: stepCutOff, Names: e.names}
	if err := e.local.take(request); err != nil {
		return api.Expulsion{}, fmt.Errorf("%w: %w", api.ErrConflict, err)
	}
	proved, failed := e.callAll(ctx, request, nil, nil)
	var silent []string
	for name, err := range failed {
		if e.alive[name] {
			silent = append(silent, fmt.Sprintf("%s is alive but did not confirm the expulsion (%v)", name, err))
		}
	}
	if len(silent) > 0 {
		slices.Sort(silent)
		return api.Expulsion{}, fmt.Errorf("%w: %s; no POP is expelled yet, but this POP and those that confirmed have cut off %s for %.0f minutes: "+
			"try again, or also expel each POP that did not confirm",
			api.ErrConflict, strings.Join(silent, "; "), strings.Join(e.names, ", "), cutOffDuration.Minutes())
	}
	proved[e.self] = e.local.own.Public()
	return e.describe(proved), nil
}

// refuseTooOld returns an error if a POP that would get the new cluster key is too old for this one. This POP has no
// stream on which it could send the key there.
func refuseTooOld(list *poplist.List, getsKey func(name string) bool) error {
	names := slices.DeleteFunc(list.Below(protocol.Oldest), func(name string) bool { return !getsKey(name) })
	if len(names) == 0 {
		return nil
	}
	return fmt.Errorf("%w: the version on %s is too old to get the new cluster key: upgrade, stop or also expel each such POP",
		api.ErrConflict, strings.Join(names, ", "))
}

// lostBehindNAT returns the POPs that this one cannot reach any more if it cuts off the expelled ones.
func lostBehindNAT(list *poplist.List, paths map[string]poplist.Path, expelled []string) (lost []string) {
	for _, p := range list.Alive {
		switch {
		case slices.Contains(expelled, p.Name):
		case !p.BehindNAT || !list.Self.BehindNAT: // a public POP stays
			return nil
		case slices.Contains(expelled, paths[p.Name].Via):
			lost = append(lost, p.Name)
		}
	}
	return lost
}

// cancel ends the cut-off. On POPs that do not answer it ends after cutOffDuration.
func (e *expeller) cancel(ctx context.Context) {
	request := expelRequest{Step: stepCancel, Names: e.names}
	_ = e.local.take(request)
	e.callAll(ctx, request, nil, nil)
}

// expel gives a new cluster key to the confirmed POPs, and removes all others.
func (e *expeller) expel(ctx context.Context, confirmed []api.ProvedPOP) (api.Expulsion, error) {
	staying, err := e.parseStaying(confirmed)
	if err != nil {
		return api.Expulsion{}, err
	}
	// A POP can answer the cut-off although the membership lists it as failed.
	if err := refuseTooOld(e.mesh.Peers.POPs(), func(name string) bool { return staying[name] != nil }); err != nil {
		return api.Expulsion{}, fmt.Errorf("%w; no POP is expelled yet", err)
	}
	done, key := e.describe(staying), newClusterKey()
	if err := e.replaceKey(ctx, staying, key); err != nil {
		return api.Expulsion{}, fmt.Errorf("%w: the expulsion is incomplete: %w; run the command \"edgeproxy pop expel\" again", api.ErrUnavailable, err)
	}
	done.KeyID, done.Checks = key.ID(), checksAfterExpulsion
	return done, nil
}

// replaceKey takes the steps after the confirmation. No POP switches to the key before all have it, so the
// mesh stays connected wherever this stops.
func (e *expeller) replaceKey(ctx context.Context, staying map[string]ed25519.PublicKey, key identity.Key) error {
	e.retryUntil = time.Now().Add(retryTime)
	// The cut-off is repeated, because it fails on a POP that runs the same command.
	if err := e.everywhere(ctx, expelRequest{Step: stepCutOff, Names: e.names}, staying, nil); err != nil {
		return err
	}
	next := e.local.keys.Credentials.Keyring().Replace(key, e.mesh.Clock.Now().UnixMilli())
	if err := e.everywhere(ctx, expelRequest{Step: stepStage, Names: e.names, Staying: staying}, staying, next.Encode()); err != nil {
		return err
	}
	if err := e.local.keys.switchTo(key.ID()); err != nil {
		return err
	}
	if err := e.everywhere(ctx, expelRequest{Step: stepFinish, Names: e.names}, staying, nil); err != nil {
		return err
	}
	return e.mesh.Certificates.ReplaceCertificates(ctx)
}

// parseStaying returns the keys of the POPs that the operator has confirmed, by name.
func (e *expeller) parseStaying(confirmed []api.ProvedPOP) (map[string]ed25519.PublicKey, error) {
	staying := map[string]ed25519.PublicKey{}
	for _, p := range confirmed {
		key, err := base64.RawStdEncoding.DecodeString(p.PublicKey)
		if err != nil || len(key) != ed25519.PublicKeySize || p.Node != e.self && e.addrs[p.Node] == "" {
			return nil, &mesh.FieldError{Field: "staying", Message: fmt.Sprintf("POP %.64q cannot stay in the mesh, because it is expelled, is unknown or has an invalid identity key: run \"edgeproxy pop expel\" again", p.Node)}
		}
		staying[p.Node] = key
	}
	if !e.local.own.Public().Equal(staying[e.self]) {
		return nil, &mesh.FieldError{Field: "staying", Message: "the list of POPs that stay in the mesh must include this POP and its identity key: run \"edgeproxy pop expel\" again"}
	}
	return staying, nil
}

// everywhere takes a step on this POP and then on the others that stay. If secret is not nil, each gets it
// sealed for its key.
func (e *expeller) everywhere(ctx context.Context, request expelRequest, staying map[string]ed25519.PublicKey, secret []byte) error {
	local, err := request.sealedFor(e.local.own.Public(), secret)
	if err == nil {
		err = e.local.take(local)
	}
	if err != nil {
		return err
	}
	_, failed := e.callAll(ctx, request, staying, secret)
	for name, err := range failed {
		return fmt.Errorf("%s: %w", name, err)
	}
	return nil
}

// callAll sends a request to the other POPs, and returns for each the key that it has proved or an error.
// If staying is not nil, it calls only those POPs, and each must prove the key that it has there.
func (e *expeller) callAll(ctx context.Context, request expelRequest, staying map[string]ed25519.PublicKey, secret []byte) (proved map[string]ed25519.PublicKey, failed map[string]error) {
	proved, failed = map[string]ed25519.PublicKey{}, map[string]error{}
	var mu sync.Mutex
	var calls errgroup.Group
	calls.SetLimit(maxCalls)
	for name, addr := range e.addrs {
		if staying != nil && staying[name] == nil {
			continue
		}
		calls.Go(func() error {
			key, err := e.call(ctx, gossip.Peer{Node: name, Addr: addr}, request, staying[name], secret)
			mu.Lock()
			defer mu.Unlock()
			if err != nil {
				failed[name] = err
			} else {
				proved[name] = key
			}
			return nil
		})
	}
	_ = calls.Wait()
	return proved, failed
}

// call sends a request to one POP, and returns the key that it has proved. If confirmed is not nil, the POP
// must prove that key. If the connection fails, it tries again until e.retryUntil, so a POP may take a step twice.
func (e *expeller) call(ctx context.Context, to gossip.Peer, request expelRequest, confirmed ed25519.PublicKey, secret []byte) (key ed25519.PublicKey, err error) {
	encode := func(peer identity.Peer) ([]byte, error) {
		key = peer.Key
		if err := e.local.Admit(peer.Node, peer.ClusterKey); err != nil { // completes an earlier expulsion
			return nil, err
		}
		if confirmed != nil && !key.Equal(confirmed) {
			return nil, fmt.Errorf("the POP's identity key is not the key that you confirmed: its fingerprint is now %s", Fingerprint(key))
		}
		sealed, err := request.sealedFor(key, secret)
		if err != nil {
			return nil, err
		}
		return json.Marshal(sealed)
	}
	for first := true; ; first = false {
		key = nil
		err = e.mesh.Streams.Call(ctx, to, encode)
		unreached := key == nil && !errors.Is(err, identity.ErrNoCommonKey)
		if !unreached && !isInterrupted(err) || time.Now().After(e.retryUntil) || !loops.Sleep(ctx, callPause) {
			return key, err
		}
		if first {
			e.local.log.Warn().Err(err).Str("peer", to.Node).Str("step", request.Step).Msg("cannot send a step of the expulsion to another POP, retrying")
		}
	}
}

// isInterrupted reports whether a connection has ended or timed out, without a refusal by the other side.
func isInterrupted(err error) bool {
	if op, ok := errors.AsType[*net.OpError](err); ok {
		return op.Op != "remote error" // an alert of TLS
	}
	return errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF)
}

// sealedFor returns the request with a secret that only the POP with this key can read, if there is one.
func (request expelRequest) sealedFor(key ed25519.PublicKey, secret []byte) (_ expelRequest, err error) {
	if secret != nil {
		request.Sealed, err = identity.Seal(key, secret)
	}
	return request, err
}

func newClusterKey() identity.Key {
	var secret [32]byte
	rand.Read(secret[:])
	key, _ := identity.ParseKey(base64.StdEncoding.EncodeToString(secret[:])) // 32 random bytes are always valid
	return key
}
