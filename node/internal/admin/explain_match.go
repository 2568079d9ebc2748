package admin

import (
	"math/rand/v2"
	"strings"
	"time"

	"github.com/edgeproxy/edgeproxy/api"
	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/mesh/dispatch"
	"github.com/edgeproxy/edgeproxy/mesh/match"
	"github.com/edgeproxy/edgeproxy/proxy/route"
)

// explainByRules is Router.Explain for a request that may meet a rule of its service's --match.
func (a *Admin) explainByRules(q route.Query, service *mesh.Service, r api.RequestDetails, now time.Time) route.Explanation {
	snap := a.router.Snapshot()
	rule := findRule(snap, service, r)
	if rule == nil {
		e := a.router.Explain(q, now, rand.Uint64())
		listRules(&e, service, r)
		return e
	}
	e := a.router.Explain(a.router.Match(q, rule.App, "", service.AffinityCookie, now), now, rand.Uint64())
	describeRule(&e, snap, rule, q)
	return e
}

// findRule returns the rule of a service's --match that a request meets, or nil.
func findRule(snap *mesh.Snapshot, service *mesh.Service, r api.RequestDetails) *match.Rule {
	if r.Method == "" {
		return nil
	}
	return dispatch.ActiveRules(service).Find(r.Method, r.Header, dispatch.UserHeadersOf(snap, service.ServingApps()...).Has)
}

// describeRule adds the rule that a request meets to its explanation, and the maintenance of that rule's app.
func describeRule(e *route.Explanation, snap *mesh.Snapshot, rule *match.Rule, q route.Query) {
	e.Match, e.MatchedApp = rule.Text, rule.App
	e.Conditions = append(e.Conditions, "The request meets the rule '"+rule.Text+"'.")
	country := e.Country
	if e.InDoubt {
		country = ""
	}
	if dispatch.IsInMaintenanceFor(snap, rule.App, q.Client, country) {
		e.Answer, e.Chosen, e.Candidates = "503, because "+rule.App+" is in maintenance", "", []route.Candidate{}
	}
}

// listRules adds the rules of a service to the explanation of a request that meets none, or that is not known.
func listRules(e *route.Explanation, service *mesh.Service, r api.RequestDetails) {
	rules := "'" + strings.Join(dispatch.ActiveRules(service).Texts(), "', '") + "'"
	switch {
	case rules == "''":
	case r.Method == "":
		e.Conditions = append(e.Conditions, "A request can choose its app by "+rules+"; --header and --method explain such a request.")
	default:
		e.Conditions = append(e.Conditions, "The request meets none of the rules "+rules+".")
	}
}
