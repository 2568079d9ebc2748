package warnings

import (
	"cmp"
	"fmt"

	"github.com/edgeproxy/edgeproxy/api"
	"github.com/edgeproxy/edgeproxy/internal/outcome"
	"github.com/edgeproxy/edgeproxy/node/internal/outcomes"
)

// failureCommands has the commands that show more about a failure, if that is not the list of backends.
var failureCommands = map[string]string{
	outcome.ServiceFull.String(): "edgeproxy service list",
	outcome.Handshake.String():   "edgeproxy cert list",
	outcome.Denied.String():      "edgeproxy client rules",
	outcome.Limited.String():     "edgeproxy client list",
}

// Clients returns one warning for each app and reason in the result of outcomes.Monitor.Failing.
func Clients(failing []outcomes.Failure) (all []api.Warning) {
	for len(failing) > 0 {
		sum := outcomes.Failure{App: failing[0].App, Reason: failing[0].Reason}
		var pops []string
		for ; len(failing) > 0 && failing[0].App == sum.App && failing[0].Reason == sum.Reason; failing = failing[1:] {
			f := failing[0]
			pops = append(pops, f.POP)
			sum.Served, sum.Failed, sum.Seconds = sum.Served+f.Served, sum.Failed+f.Failed, max(sum.Seconds, f.Seconds)
		}
		all = append(all, api.Warning{
			Help: "clients-fail",
			Text: fmt.Sprintf("%s: %d of %d clients failed at %s in the last %d s: %s",
				cmp.Or(sum.App, "default listener"), sum.Failed, sum.Failed+sum.Served, Names(pops), sum.Seconds, outcome.Cause(sum.Reason)),
			Command: cmp.Or(failureCommands[sum.Reason], "edgeproxy backend list"),
		})
	}
	return all
}
