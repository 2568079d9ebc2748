package conflicts

import (
	"slices"
	"strings"

	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/mesh/httproute"
	"github.com/edgeproxy/edgeproxy/mesh/schema"
)

// isGuardDropped reports whether a write may end a setting that has kept all strangers out.
func isGuardDropped(w Write) bool {
	switch {
	case w.Table == "services":
		listen := w.cell("listen")
		return isOnLoopback(textOf(listen.Old)) && !isOnLoopback(textOf(listen.New))
	case w.Table == "client_rules":
		clients, err := httproute.ParseClientSet(w.value("clients"))
		return err == nil && admits(w) && httproute.ClientSets{clients}.HasWholeFamily()
	case w.Table != "options" || w.Owner.Table != "services":
		return false
	}
	switch _, _, option := schema.CutOptionID(textOf(w.Key)); option {
	case "restrict_private", "restrict_maintenance":
		return !w.Exists
	case "restrict_routes":
		return routesDropGuard(textOf(w.cell("value").Old), textOf(w.cell("value").New))
	}
	return false
}

// isOnLoopback reports whether a value of listen has addresses, and all are on loopback.
func isOnLoopback(listen string) bool {
	return !slices.ContainsFunc(strings.Split(listen, ","), func(text string) bool {
		return !mesh.IsLoopbackListener(strings.TrimSpace(text))
	})
}

// routesDropGuard reports whether a route loses a restriction, or newly turns off one of a shorter path.
func routesDropGuard(oldText, newText string) bool {
	before, _ := httproute.Parse(oldText) // invalid routes close the site
	after, _ := httproute.Parse(newText)
	for _, old := range before {
		kept := after.Find(old.Pattern).Restrictions()
		if slices.ContainsFunc(old.Restrictions(), func(r httproute.Restriction) bool { return !slices.Contains(kept, r) }) {
			return true
		}
	}
	return slices.ContainsFunc(after, func(r httproute.Route) bool {
		turnsOff := func(s httproute.Setting) bool {
			return s.Role >= httproute.Selects && r.Value(s.Name) == httproute.Off && before.Find(r.Pattern).Value(s.Name) != httproute.Off
		}
		return slices.ContainsFunc(httproute.Settings, turnsOff)
	})
}
