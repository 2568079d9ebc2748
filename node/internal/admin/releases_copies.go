package admin

import (
	"context"
	"fmt"
	"net/netip"
	"strings"

	"github.com/edgeproxy/edgeproxy/api"
	"github.com/edgeproxy/edgeproxy/crdt/sqlite"
	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/node/internal/tables"
)

// This file adds and removes the drained copies of backends that "edgeproxy deploy --port" needs.

// AddCopies carries out api.Client.AddCopies.
func (a *Admin) AddCopies(ctx context.Context, app string, q api.Copies) (api.Copies, error) {
	if q.Port == 0 {
		return api.Copies{}, &mesh.FieldError{Field: "port", Message: "is missing: give a port from 1 to 65535"}
	}
	q.Added = nil
	err := a.db.Write(asDeploy(ctx, ""), func(tx *sqlite.Tx) error {
		rows := rowsOfApp(a.router.Snapshot(), app)
		for _, id := range q.Of {
			b := rows.get(id)
			if b == nil {
				return notInApp(id, app)
			}
			added, err := a.addCopy(ctx, tx, b, q.Port)
			if err != nil {
				return err
			}
			q.Added = append(q.Added, added)
		}
		return nil
	})
	return q, err
}

// addCopy adds a drained copy of b at a port, under the rules for any new backend. It returns the ID of the copy.
func (a *Admin) addCopy(ctx context.Context, tx *sqlite.Tx, b *mesh.Backend, port uint16) (string, error) {
	if b.Registration != nil || b.IsDirectory() || b.Transport.IsSocket() {
		return "", &mesh.FieldError{Field: "of", Message: b.ID + " is a directory, a Unix socket or the backend of an agent, so it has no copy at another port"}
	}
	if b.Check != nil && b.Check.Port != 0 {
		return "", &mesh.FieldError{Field: "of", Message: fmt.Sprintf("the health check of %s goes to port %d, so that of a copy would test the old version; "+
			"the new backend needs its own --health-check", b.ID, b.Check.Port)}
	}
	twin := new(*b)
	twin.ID = fmt.Sprint(strings.TrimSuffix(b.ID, fmt.Sprint("-", b.Addr.Port())), "-", port)
	twin.Addr, twin.Row = netip.AddrPortFrom(b.Addr.Addr(), port), ""
	if len(twin.ID) > mesh.MaxName {
		return "", &mesh.FieldError{Field: "of", Message: fmt.Sprintf("the ID of the copy of %s would have more than %d bytes", b.ID, mesh.MaxName)}
	}
	if twin.Addr.IsValid() && b.Through == "" {
		if why := a.cfg.LoopGuard.OperatorRefusal(a.router.Snapshot().Services, twin.Addr); why != "" {
			return "", &mesh.FieldError{Field: "port", Message: why}
		}
	}
	if err := tables.CopyBackend(tx, b.ID, twin.ID); err != nil {
		return "", err
	}
	if err := tables.PutBackend(tx, twin.ID, map[string]any{"port": int64(port)}, map[string]any{"draining": int64(1)}); err != nil {
		return "", err
	}
	return twin.ID, a.newRefuser(ctx, false).refuseBackend(tx, twin)
}

// RemoveCopies carries out api.Client.RemoveCopies. Another deploy may have switched to them in the meantime.
func (a *Admin) RemoveCopies(ctx context.Context, app string, ids []string) error {
	return a.db.Write(asDeploy(ctx, ""), func(tx *sqlite.Tx) error {
		rows := rowsOfApp(a.router.Snapshot(), app)
		for _, id := range ids {
			if rows.get(id) == nil {
				return notInApp(id, app)
			}
			drained, err := isDrained(tx, id)
			if err != nil {
				return err
			}
			if !drained {
				return fmt.Errorf("%w: the backend %s is not drained", api.ErrConflict, id)
			}
			if err := tables.DeleteBackend(tx, id); err != nil {
				return err
			}
		}
		return nil
	})
}
