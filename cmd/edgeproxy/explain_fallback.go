package main

import (
	"context"
	"fmt"
	"regexp"

	"github.com/edgeproxy/edgeproxy/api"
	"github.com/edgeproxy/edgeproxy/internal/text/shortlist"
	"github.com/edgeproxy/edgeproxy/proxy/route"
)

const maxDeadBackends = 10 // lines of explain

// failoverSentence matches route.Explanation.Split, the only field in which a POP of 1.0 or older names these two apps.
var failoverSentence = regexp.MustCompile(`No backend of (.+) is up, so (.+) serves the client`)

// failoverApps returns the client's app and the app that serves in its place, or "" for both if none does.
func failoverApps(e route.Explanation) (down, serving string) {
	if e.DownApp != "" {
		return e.DownApp, e.ServingApp
	}
	if m := failoverSentence.FindStringSubmatch(e.Split); m != nil {
		return m[1], m[2]
	}
	return "", ""
}

// printDeadApp prints the backends of the client's app while another app serves. They are not among the candidates.
func (c *cli) printDeadApp(ctx context.Context, pop api.POP, e route.Explanation) error {
	down, _ := failoverApps(e)
	if down == "" {
		return nil
	}
	list, _ := pop.Backends(ctx) // the explanation is useful without them
	var lines []string
	for _, b := range list.Backends {
		if b.App == down {
			lines = append(lines, fmt.Sprintf("Backend %s of app %s: %s%s", b.ID, down, b.State, around(", ", describeWhy(b.State, b.Why), "")))
		}
	}
	return c.printLines(shortlist.Cut(lines, maxDeadBackends, "backends"))
}
