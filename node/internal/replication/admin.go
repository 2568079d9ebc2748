package replication

import (
	"context"
	"fmt"

	"github.com/edgeproxy/edgeproxy/api"
	"github.com/edgeproxy/edgeproxy/internal/force"
)

// ErrNoMesh is returned by a POP with a read-only database.
var ErrNoMesh = fmt.Errorf("%w: the database is read-only, so this POP is not part of a mesh", api.ErrUnavailable)

// Source has the current Replication of a POP.
type Source interface {
	// Replication returns nil if the database is read-only.
	Replication() *Replication
}

// Admin carries out the operations of the API on members, cluster keys and the quarantine. It always asks the
// current Replication.
type Admin struct{ source Source }

// NewAdmin returns the Admin of a POP.
func NewAdmin(source Source) Admin { return Admin{source} }

func (a *Admin) current() (*Replication, error) {
	if r := a.source.Replication(); r != nil {
		return r, nil
	}
	return nil, ErrNoMesh
}

// Members carries out api.Client.Members.
func (a *Admin) Members(context.Context) ([]api.Member, error) {
	r, err := a.current()
	if err != nil {
		return nil, err
	}
	return r.Members(), nil
}

// Forget carries out api.Client.Forget.
func (a *Admin) Forget(ctx context.Context, name string) error {
	return a.ForgetAll(ctx, []string{name})
}

// ForgetAll carries out api.Client.ForgetAll.
func (a *Admin) ForgetAll(ctx context.Context, names []string) error {
	r, err := a.current()
	if err != nil {
		return err
	}
	defer r.Membership.Refresh()
	if err := r.forgetter.Forget(ctx, r.Membership.pool, names); err != nil {
		return err
	}
	r.cfg.POP.RecordForgotten(names)
	return nil
}

// CutOff carries out api.Client.CutOff.
func (a *Admin) CutOff(ctx context.Context, names []string) (api.Expulsion, error) {
	r, err := a.current()
	if err != nil {
		return api.Expulsion{}, err
	}
	return r.expulsion.CutOff(ctx, names)
}

// CancelCutOff carries out api.Client.CancelCutOff.
func (a *Admin) CancelCutOff(ctx context.Context, names []string) error {
	r, err := a.current()
	if err != nil {
		return err
	}
	return r.expulsion.CancelCutOff(ctx, names)
}

// Expel carries out api.Client.Expel.
func (a *Admin) Expel(ctx context.Context, plan api.Expulsion) (api.Expulsion, error) {
	r, err := a.current()
	if err != nil {
		return api.Expulsion{}, err
	}
	return r.expulsion.Expel(ctx, plan)
}

// Keys carries out api.Client.Keys.
func (a *Admin) Keys(context.Context) ([]api.ClusterKey, error) {
	r, err := a.current()
	if err != nil {
		return nil, err
	}
	return r.clusterKeys.List(), nil
}

// AddKey carries out api.Client.AddKey.
func (a *Admin) AddKey(_ context.Context, text string) (api.ClusterKey, error) {
	r, err := a.current()
	if err != nil {
		return api.ClusterKey{}, err
	}
	return r.clusterKeys.Add(text, r.now())
}

// UseKey carries out api.Client.UseKey.
func (a *Admin) UseKey(ctx context.Context, id string, isForced bool) error {
	r, err := a.current()
	if err != nil {
		return err
	}
	return r.clusterKeys.Use(id, force.New(ctx, isForced), r.now())
}

// RemoveKey carries out api.Client.RemoveKey.
func (a *Admin) RemoveKey(ctx context.Context, id string, isForced bool) error {
	r, err := a.current()
	if err != nil {
		return err
	}
	return r.clusterKeys.Remove(id, force.New(ctx, isForced), r.now())
}

// Quarantine carries out api.Client.Quarantine.
func (a *Admin) Quarantine(ctx context.Context) ([]api.Quarantined, error) {
	r, err := a.current()
	if err != nil {
		return nil, err
	}
	return r.records.Quarantine(ctx)
}

// Release carries out api.Client.Release.
func (a *Admin) Release(ctx context.Context, row string) error {
	r, err := a.current()
	if err != nil {
		return err
	}
	applied, err := r.records.Release(ctx, row)
	r.onApplied("quarantine", applied)
	return err
}

// Drop carries out api.Client.Drop.
func (a *Admin) Drop(ctx context.Context, row string) error {
	r, err := a.current()
	if err != nil {
		return err
	}
	return r.records.Drop(ctx, row)
}
