package main

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"math"
	"slices"
	"strings"

	"github.com/edgeproxy/edgeproxy/api"
	"github.com/edgeproxy/edgeproxy/cmd/edgeproxy/internal/probe"
	"github.com/spf13/cobra"
)

func newProbe(c *cli) *cobra.Command {
	t := &target{cli: c}
	cmd := &cobra.Command{
		Use:     "probe [APP]",
		GroupID: groupAsk,
		Short:   "Connect through every POP as a client would",
		Long: `Connects from this machine to each POP. It tries each address and the first 10
names of each service, and the target of each route. Each step has a timeout of
8 s. If a step fails, the exit code is 1, unless the POP is in maintenance.
A POP behind NAT is left out, unless it has a public_addr or is the one asked.
To test a custom domain, give it in the place of APP. Like any visit, that can
order its certificate.

  dns      time to resolve the name; * if the answer lacks this address
  tls      time of the handshake; the certificate must be valid for the name
  backend  the backend that got this connection; needs an admin token
  answer   the status of GET /, and the time for the response (up to 64 MB).
           A cut response, a 400 and a 5xx fail. A TCP backend gets no data:
           "byte" if it speaks first, "silent" if it waits for the client.

For a service with --cache, a line says if the response was cached, or why not.
After a hit, a second request bypasses the cache to reach the app.` + runningHelp,
		Example: "  edgeproxy probe\n  edgeproxy probe web --json",
		Args:    func(cmd *cobra.Command, args []string) error { return checkArgs()(cmd, args[min(1, len(args)):]) },
		RunE: func(cmd *cobra.Command, args []string) error {
			return t.callPOP(cmd, func(ctx context.Context, pop *api.Client) error { return t.probe(ctx, pop, append(args, "")[0]) })
		},
	}
	t.addRunningFlags(cmd.Flags())
	return cmd
}

func (t *target) probe(ctx context.Context, pop *api.Client, app string) (printErr error) {
	var all []probe.Result
	done := func(rows []probe.Result) {
		all = append(all, rows...)
		if !t.cli.json && len(rows) > 0 {
			printErr = t.cli.printProbes(rows)
		}
	}
	err := probe.Run(ctx, pop, app, done)
	if err == nil && len(all) == 0 {
		err = probe.Domain(ctx, pop, withoutURL(app), done)
	}
	if err != nil || len(all) == 0 {
		return cmp.Or(err, fmt.Errorf("no listener serves %s: see \"edgeproxy service list\"", cmp.Or(app, "any app")))
	}
	printErr = cmp.Or(printErr, t.cli.printText(all, "")) // the text has been printed row by row
	if i := slices.IndexFunc(all, func(r probe.Result) bool { return r.Failed != "" && r.State != "maintenance" }); i >= 0 {
		return fmt.Errorf("the probe failed: the test connection to POP %s stopped at the step %q", all[i].POP, all[i].Failed)
	}
	return printErr
}

// printProbes prints the results of one name and address, and then their problems.
func (c *cli) printProbes(results []probe.Result) error {
	var rows [][]cell
	var notes []string
	for _, r := range results {
		if rows = append(rows, probeRow(r)); r.Failed != "" {
			notes = append(notes, fmt.Sprintf("%s (%s), %s: %s", r.POP, r.State, r.Failed, r.Error))
		}
	}
	notes = slices.Concat(notes, explainCache(results), explainMarks(rows))
	columns, rows, _ := fitTable([]column{{name: "pop"}, {name: "address"}, {"dns", true}, {"connect", true}, {"tls", true}, {name: "backend"}, {"answer", true}}, rows, 80)
	title := strings.TrimSuffix(cmp.Or(results[0].App, "default listener")+": "+results[0].Name+results[0].Path, ": ")
	return cmp.Or(c.printLines([]string{title}), c.printTable(columns, rows), c.printLines(append(notes, "")))
}

// explainCache returns a line for each thing that the caches of the POPs have done.
func explainCache(results []probe.Result) (lines []string) {
	pops := map[string][]string{}
	for _, r := range results {
		_, detail, _ := strings.Cut(r.Cache, "detail=")
		switch {
		case strings.HasPrefix(r.Cache, "hit"):
			detail = "hit; the table shows a second request, which went to the app"
		case strings.HasSuffix(r.Cache, "stored"):
			detail = "miss, and now kept"
		case r.Answer == "404": // as for a directory without an index, which says nothing about its files
			continue
		}
		if detail = strings.Trim(detail, `"`); detail != "" && r.Failed != "answer" && !slices.Contains(pops[detail], r.POP) {
			pops[detail] = append(pops[detail], r.POP)
		}
	}
	for _, detail := range slices.Sorted(maps.Keys(pops)) {
		lines = append(lines, fmt.Sprintf("cache at %s: %s", strings.Join(pops[detail], ", "), detail))
	}
	return lines
}

// probeMarks are the marks with which a cell can begin, and their meanings.
var probeMarks = [][2]string{
	{"*", "DNS gives this machine other addresses for the name"},
	{"no IPv6", "this machine has no IPv6, so the address was not tried"},
	{"NAT", "the POP is behind NAT and has no public_addr, so it was not tried"},
	{"own", "a route or maintenance has answered, so no backend was tried"},
	{"byte", "the backend has sent its first byte"},
	{"silent", "the backend waits for the client, or hangs; the probe sends no data"},
}

// explainMarks returns a line for each mark in the rows.
func explainMarks(rows [][]cell) (lines []string) {
	var steps []cell
	for _, row := range rows {
		steps = append(steps, row[2], row[3], row[6]) // the others have names
	}
	for _, mark := range probeMarks {
		if slices.ContainsFunc(steps, func(c cell) bool { return strings.HasPrefix(c.text, mark[0]) }) {
			lines = append(lines, mark[0]+": "+mark[1])
		}
	}
	return lines
}

func probeRow(r probe.Result) []cell {
	step := func(name, before string, ms float64) cell {
		switch {
		case r.Failed == name:
			return cell{strings.TrimSpace(before + " FAILED"), red}
		case r.Skipped && name == "connect":
			return cell{"no IPv6", yellow}
		case r.BehindNAT && name == "connect":
			return cell{text: "NAT"}
		case ms == 0:
			return cell{text: before}
		}
		return cell{text: strings.TrimSpace(fmt.Sprint(before, " ", math.Ceil(ms), " ms"))}
	}
	dns := step("dns", "", r.DNS)
	if r.DNS > 0 && !slices.Contains(r.InDNS, r.Addr.Addr().String()) {
		dns.text = "*" + dns.text
	}
	return []cell{{text: r.POP}, {text: r.Addr.String()}, dns, step("connect", "", r.Connect), step("tls", "", r.TLS), {text: r.Backend}, step("answer", r.Answer, r.Waited)}
}
