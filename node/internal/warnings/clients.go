package warnings

import (
	"cmp"
	"fmt"
	"strings"

	"github.com/edgeproxy/edgeproxy/api"
	"github.com/edgeproxy/edgeproxy/internal/outcome"
	"github.com/edgeproxy/edgeproxy/node/internal/outcomes"
)

// clientKinds are the warnings about how clients fare.
var clientKinds = []kind{
	{id: "clients-fail", severity: outage, command: "edgeproxy backend list", find: failingClients},
}

// failureCommands has the commands that show more about a failure, if that is not the list of backends.
var failureCommands = map[string]string{
	outcome.ServiceFull.String(): "edgeproxy service list",
	outcome.Handshake.String():   "edgeproxy cert list",
	outcome.Denied.String():      "edgeproxy client rules",
	outcome.Limited.String():     "edgeproxy client list",
}

// failingClients returns one warning for each app and reason.
func failingClients(v *view) (all []api.Warning) {
	for failing := v.Outcomes.Failing(v.now); len(failing) > 0; {
		sum := outcomes.Failure{App: failing[0].App, Reason: failing[0].Reason}
		var pops []string
		for ; len(failing) > 0 && failing[0].App == sum.App && failing[0].Reason == sum.Reason; failing = failing[1:] {
			f := failing[0]
			pops = append(pops, f.POP)
			sum.Served, sum.Failed, sum.Seconds = sum.Served+f.Served, sum.Failed+f.Failed, max(sum.Seconds, f.Seconds)
		}
		all = append(all, api.Warning{
			App: sum.App, Subject: strings.TrimSpace(sum.App + " " + sum.Reason),
			Text: fmt.Sprintf("%s: %d of %d clients failed at %s in the last %d s: %s",
				cmp.Or(sum.App, "default listener"), sum.Failed, sum.Failed+sum.Served, Names(pops), sum.Seconds, outcome.Cause(sum.Reason)),
			Command: failureCommands[sum.Reason],
		})
	}
	return all
}
