package admin

import (
	"cmp"
	"context"

	"al.essio.dev/pkg/shellescape"
	"github.com/edgeproxy/edgeproxy/api"
	"github.com/edgeproxy/edgeproxy/internal/force"
	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/mesh/httproute"
	"github.com/edgeproxy/edgeproxy/node/internal/files"
)

// checkPHP returns an error if a patch leaves a backend whose scripts cannot run. One that does not concern PHP passes,
// so a drain always works. next has the columns of the table backends after the patch.
func (a *Admin) checkPHP(next mesh.Backend, set api.Patch, create bool, forced force.Flag) error {
	if cmp.Or(set.PHP, set.Files, set.App, set.POP) == nil && set.SPA == nil {
		return nil
	}
	snap := a.router.Snapshot()
	old, ok := mesh.SampleBackend(snap, next.ID)
	if !ok || create {
		old = &mesh.Backend{}
	}
	next.PHP, next.Files = *cmp.Or(set.PHP, &old.PHP), *cmp.Or(set.Files, &old.Files)
	next.SPA, next.At = *cmp.Or(set.SPA, &old.SPA), *cmp.Or(set.POP, &old.At)
	if err := files.CheckPHP(&next, snap.Services); err != nil || a.cfg.Files == nil {
		return err
	}
	return forced.Lift(a.cfg.Files.CheckPHPSocket(&next))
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

// addPHPSurvey adds what the operator must know about the links and .htaccess files of a PHP site to v.
func (a *Admin) addPHPSurvey(ctx context.Context, v *api.Backend) {
	switch b, ok := a.router.Snapshot().Backend(v.ID); {
	case !ok, !b.RunsPHP(), a.cfg.Files == nil:
	case b.Through != "":
		v.Notes = append(v.Notes, "to check its links and .htaccess files, run at POP "+b.At+
			": edgeproxy backend set "+shellescape.Quote(b.ID)+" --php "+shellescape.Quote(b.PHP))
	default:
		warnings, notes := a.cfg.Files.SurveyPHP(ctx, b)
		v.Warnings, v.Notes = append(v.Warnings, warnings...), append(v.Notes, notes...)
	}
}

// ExplainFile returns sentences for explain on whether a PHP backend hides an escaped path. rules are the routes of the request.
func (a *Admin) ExplainFile(backend, path string, rules *httproute.Decision) []string {
	b, ok := a.router.Snapshot().Backend(backend)
	if !ok || b.Through != "" || a.cfg.Files == nil {
		return []string{"A link, an .htaccess or an opened folder can lead to 404; explain at the backend's POP checks that."}
	}
	if why := a.cfg.Files.WhyHidden(b, path, rules); why != "" {
		return []string{"The path gets 404: " + why + "."}
	}
	return nil
}
