package overlay

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/edgeproxy/edgeproxy/api"
	"github.com/edgeproxy/edgeproxy/internal/loops"
	"github.com/edgeproxy/edgeproxy/wg"
)

const (
	announceTimeout = 10 * time.Second // for the other POPs to receive the new key
	rowInterval     = 20 * time.Millisecond
)

// Rotate changes this POP's key. First it announces the next key, and the other POPs accept
// packets with either key. Then it changes the device, and then the row. A POP that missed
// the announcement changes when it receives the row.
func (o *Overlay) Rotate(ctx context.Context, r Replication) (result api.WGRotation, err error) {
	if o.isOff() {
		return result, fmt.Errorf("%w: the overlay is off: start this POP with --wg", api.ErrConflict)
	}
	// Continue even if the caller does not wait: half a change is worse than none.
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), 2*announceTimeout)
	defer cancel()
	if !o.rotateMu.TryLock() {
		return result, fmt.Errorf("%w: a WireGuard key rotation is already in progress", api.ErrConflict)
	}
	defer o.rotateMu.Unlock()
	o.mu.Lock()
	running := o.device != nil
	o.mu.Unlock()
	if !running {
		return result, fmt.Errorf("%w: the overlay is down: \"edgeproxy wg status\" shows the reason", api.ErrConflict)
	}
	if err := o.keys.createNext(); err != nil {
		return result, err
	}
	old, next := o.keys.public()
	o.Signal() // writes the row
	if err := o.awaitAnnounced(ctx, r, old, next); err != nil {
		return result, errors.Join(fmt.Errorf("%w: the old WireGuard key stays in use; try again", err), o.keys.discardNext())
	}
	if err := o.promote(); err != nil {
		return result, err
	}
	o.Signal()
	r.UpdateTags()
	if err := o.awaitAnnounced(ctx, r, next, wg.Key{}); err != nil {
		o.log.Warn().Err(err).Msg("new WireGuard key is in use, but not all POPs have received it yet")
	}
	result = api.WGRotation{Old: old.String(), New: next.String(), Peers: []string{}}
	for _, d := range o.rows.Load().devices {
		if d.Tunnels(o.node) {
			result.Peers = append(result.Peers, d.Name)
		}
	}
	o.log.Info().Str("old", result.Old).Str("new", result.New).Msg("overlay key changed: this POP uses its new WireGuard key")
	return result, nil
}

// promote changes the device to the next key. If it fails, the old key stays.
func (o *Overlay) promote() error {
	o.mu.Lock()
	defer o.mu.Unlock()
	if o.closed {
		return fmt.Errorf("%w: this process is shutting down: rotate the WireGuard key after the restart or upgrade", api.ErrConflict)
	}
	err := o.keys.promote(func(private [32]byte) error {
		if o.device == nil {
			return nil // it gets the key when it is opened
		}
		return o.device.SetPrivateKey(private)
	})
	if err != nil {
		return errors.Join(fmt.Errorf("cannot switch to the new key, so the old WireGuard key stays in use; try again: %w", err), o.keys.discardNext())
	}
	return nil
}

// awaitAnnounced waits until this POP's row has these keys, and then until every connected
// POP has received it.
func (o *Overlay) awaitAnnounced(ctx context.Context, r Replication, current, next wg.Key) (err error) {
	ctx, cancel := context.WithTimeout(ctx, announceTimeout)
	defer cancel()
	lacking := "this POP's database"
	if o.awaitOwnRow(ctx, current, next) {
		lacking, err = r.AwaitReceived(ctx)
	}
	if lacking == "" {
		return err
	}
	return fmt.Errorf("%w: %s has not received the new WireGuard key within %s", api.ErrConflict, lacking, announceTimeout)
}

// awaitOwnRow waits until this POP's row has these keys. It returns false if ctx ends earlier.
func (o *Overlay) awaitOwnRow(ctx context.Context, current, next wg.Key) bool {
	for {
		if own, _ := o.rows.Load().pop(o.node); own.Key == current && own.Next == next {
			return true
		}
		if !loops.Sleep(ctx, rowInterval) {
			return false
		}
	}
}
