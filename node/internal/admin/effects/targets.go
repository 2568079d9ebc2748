package effects

import (
	"slices"

	"al.essio.dev/pkg/shellescape"
	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/mesh/dispatch"
	"github.com/edgeproxy/edgeproxy/node/internal/status/warnings"
)

// compareTargets reports the targets of a site that lose its options by --http, and the other apps without a hard
// limit that a web site newly reaches.
func (c *comparison) compareTargets(app string) {
	old, site := c.Before.Service(app), c.After.Service(app)
	for _, name := range site.Routes.Targets() {
		target, inheriting := c.After.Service(name), c.After.Service(name)
		if target.HTTP == "" || c.Before.Service(name).HTTP != "" || !slices.Contains(old.Routes.Targets(), name) {
			continue
		}
		inheriting.HTTP = ""
		if flags := dispatch.Differences(&site, &inheriting, &target); flags != nil {
			c.say(true, "--http changes %s for the requests from %s to %s; a target needs no --http for options of its own", join(flags), app, name)
		}
	}
	if !old.Buffer || !site.Buffer { // a new web site gets warnings.WebsiteAdvice
		return
	}
	reached := dispatch.Reached(c.Before, &old)
	for _, name := range dispatch.Reached(c.After, &site) {
		isNew := !slices.Contains(reached, name) || c.before.app(name).backends == 0
		if id := c.after.app(name).unlimited; id != "" && isNew && name != app && !c.advised[name] {
			c.advised[name] = true
			c.say(false, "%s", warnings.LimitAdvice(c.After, name, id))
		}
	}
}

// losesReplays reports whether an app keeps backends, but loses its --replay-from or becomes private.
func (c *comparison) losesReplays(app string) bool {
	isTarget := func(s mesh.Service) bool { return s.ReplayFrom != "" && !s.Private }
	before := c.Before.Service(app)
	gotReplays := isTarget(before) && dispatch.FollowsReplays(c.Before, before.ReplayFrom)
	return gotReplays && !isTarget(c.After.Service(app)) && c.after.app(app).backends > 0
}

// noteLostReplays adds a note with the command that makes an app the target of its router again.
func (c *comparison) noteLostReplays(app string) {
	router, now := c.Before.Service(app).ReplayFrom, c.After.Service(app)
	command := "edgeproxy service set " + shellescape.Quote(app)
	if now.ReplayFrom != router {
		command += " --replay-from " + shellescape.Quote(router)
	}
	if now.Private {
		command += " --private=false"
	}
	c.say(false, "app %s no longer gets the replays of %s; to restore them: %s", app, router, command)
}
