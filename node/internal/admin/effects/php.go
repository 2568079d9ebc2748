package effects

import (
	"cmp"
	"slices"

	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/mesh/httproute"
)

// compareClosedDirectories notes each directory that a status on its index.php newly closes.
func (c *comparison) compareClosedDirectories(old, now *mesh.Service) {
	known := old.Routes.ClosedDirectories()
	for _, sentence := range now.Routes.ClosedDirectories() {
		if !slices.Contains(known, sentence) {
			c.say(false, "%s: %s", now.App, sentence)
		}
	}
}

// compareOpenedPaths notes each route that newly opens a path of a closed PHP site.
func (c *comparison) compareOpenedPaths(s *mesh.Service, oldTable, newTable *httproute.Table) {
	for _, r := range s.Routes {
		if !r.Sets(httproute.Selects) {
			continue
		}
		old, now := oldTable.Match(r.Host, r.Path), newTable.Match(r.Host, r.Path)
		isNew := now.Opened() != "" && now.Opened() != old.Opened()
		switch {
		case !isNew || !c.after.runsPHP(cmp.Or(now.To, s.App)):
		case now.FrontScript() != "": // a missing path gets that script, or 403 if the client may not request it
			c.say(false, "%s: if %s is on disk, its scripts run; for uploads, give *.php below it --status 404", s.App, r.Pattern)
		default:
			c.say(false, "%s: if %s is on disk, missing files there get 404, but its scripts run; "+
				"for uploads, give *.php below it --status 404", s.App, r.Pattern)
			c.say(false, "%s: if %s is not on disk, it runs the whole PHP app, "+
				"which may show any page there, as WordPress does for ?p=1", s.App, r.Pattern)
		}
	}
}

func (s *state) runsPHP(app string) bool {
	return mesh.Any(s.OfApp(s.Service(app).ServingApps()...), func(b *mesh.Backend) bool { return b.RunsPHP() && !b.Deleted })
}
