package admin

import (
	"cmp"
	"context"

	"github.com/edgeproxy/edgeproxy/api"
	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/node/internal/backends/files"
)

// checkPHP returns an error if a patch leaves a backend whose scripts cannot run. One that does not concern PHP passes,
// so a drain always works. next has the columns of the table backends after the patch.
func (a *Admin) checkPHP(next mesh.Backend, set api.Patch, create bool) error {
	if cmp.Or(set.PHP, set.Files, set.App, set.POP) == nil && set.SPA == nil {
		return nil
	}
	snap := a.router.Snapshot()
	old, ok := snap.Backend(next.ID)
	if !ok || create {
		old = &mesh.Backend{}
	}
	next.PHP, next.Files = *cmp.Or(set.PHP, &old.PHP), *cmp.Or(set.Files, &old.Files)
	next.SPA, next.At = *cmp.Or(set.SPA, &old.SPA), *cmp.Or(set.POP, &old.At)
	if err := files.CheckPHP(&next, snap.Services); err != nil || a.cfg.Files == nil || set.Force {
		return err
	}
	return a.cfg.Files.CheckPHPSocket(&next)
}

// addFirstPHPConnect connects once to the php-fpm of an enabled backend of this POP, and adds the result to v.
func (a *Admin) addFirstPHPConnect(ctx context.Context, v *api.Backend) {
	b, ok := a.router.Snapshot().Backend(v.ID)
	runsPHPHere := ok && b.RunsPHP() && b.Through == ""
	if !runsPHPHere || !b.Routable() || a.cfg.Files == nil {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, firstConnectTimeout)
	defer cancel()
	if err := a.cfg.Files.TryPHP(ctx, b.PHP); err != nil {
		addFailedConnect(v, "php-fpm at "+b.PHP, err)
	} else {
		v.Notes = append(v.Notes, "connected to php-fpm at "+b.PHP)
	}
}
