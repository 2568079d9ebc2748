package operator

import (
	"crypto/tls"
	"flag"
	"fmt"
	"maps"
	"math/rand/v2"
	"net/http"
	"net/http/httptest"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/edgeproxy/edgeproxy/cluster-tests/internal/harness"
	"github.com/edgeproxy/edgeproxy/internal/testkit/needs"
)

var changesSteps = flag.Int("changes-steps", 300, "number of changes of TestChangesSayWhatClientsNotice")

// TestChangesSayWhatClientsNotice makes random changes by command, file and undo at a POP whose backends are all up.
// Whenever a client's result changes from served to refused or back, the change must have said so, and named the client's
// port, host or path. A dry run must have said the same as its apply.
func TestChangesSayWhatClientsNotice(t *testing.T) {
	needs.Declare(t, needs.CPU)
	app := httptest.NewServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) {}))
	defer app.Close()
	p := harness.StartPOP(t, nil, harness.NoHealthChecks, "EDGEPROXY_BACKEND_WAIT_SECS=0", "EDGEPROXY_HTTP_ADDR=off", "EDGEPROXY_LOG_LEVEL=info")
	m := randomChanges{harness.NewRand(t), app.Listener.Addr().String(), harness.FreeAddress(t), []string{harness.FreeAddress(t), harness.FreeAddress(t)}}
	clients := m.clients(p.ListenAddr())
	served, flips := settledResults(t, clients, nil), 0
	for step := range *changesSteps {
		args, said := m.next(t, p)
		now := settledResults(t, clients, served)
		for _, c := range clients {
			isServed := now[c]
			if isServed == served[c] {
				continue
			}
			if flips++; !c.isNamedIn(said, isServed) {
				_, export, _ := p.Run(t, "export")
				t.Fatalf("step %d: after %q, served is %v for %+v, but the change said:\n%s\nThe mesh is now:\n%s", step, args, isServed, c, said, export)
			}
		}
		served = now
	}
	if t.Logf("%d results have changed", flips); flips < *changesSteps/10 {
		t.Error("too few results have changed to prove anything")
	}
}

// changedClient asks for a path at an address, with TLS if it has a host.
type changedClient struct {
	addr, host, path string
	isDefault        bool
}

func (c changedClient) isServed() bool {
	url, transport := "http://"+c.addr+c.path, &http.Transport{DisableKeepAlives: true}
	if c.host != "" {
		url, transport.TLSClientConfig = "https://"+c.addr+c.path, &tls.Config{ServerName: c.host, InsecureSkipVerify: true}
		transport.TLSClientConfig.CurvePreferences = []tls.CurveID{tls.X25519} // cheaper than the post-quantum default
	}
	req, _ := http.NewRequest("GET", url, nil) // the URL is valid
	req.Host = c.host
	resp, err := (&http.Client{Transport: transport, Timeout: harness.WaitTimeout}).Do(req)
	return err == nil && resp.Body.Close() == nil && resp.StatusCode == http.StatusOK
}

var (
	saysLoss = regexp.MustCompile(`no longer reach|are not served|now takes only|now answers|now denies|rule that allows .* is gone`)
	saysGain = regexp.MustCompile(`is (now )?open|are served now|now takes only.*before|now allows|rule that denies .* is gone`)
)

// tense matches the words and endings in which "would deny" and "now denies" differ.
var tense = regexp.MustCompile(`( (would|now|be|is|are|has|have)|ies|y|s)\b`)

func withoutTense(text string) string { return tense.ReplaceAllString(text, "") }

// isNamedIn reports whether a line of a change's output is about the client, and has the right direction.
func (c changedClient) isNamedIn(said string, isGain bool) bool {
	return slices.ContainsFunc(strings.Split(said, "\n"), func(line string) bool {
		hasPlace := strings.Contains(line, c.addr) && strings.Contains(line, c.host) || c.isDefault && strings.Contains(line, "default listener")
		hasPath := regexp.MustCompile(`the path (\S+, )*(` + regexp.QuoteMeta(c.host) + `)?(/|` + c.path + `)[, ]`).MatchString(line)
		return (hasPlace || hasPath || strings.Contains(line, "rule that") || strings.Contains(line, "a rule now")) &&
			(isGain && saysGain.MatchString(line) || !isGain && saysLoss.MatchString(line))
	})
}

// settledResults returns which clients are served, when two rounds agree. last is the round before, or nil.
func settledResults(t *testing.T, clients []changedClient, last map[changedClient]bool) map[changedClient]bool {
	harness.Eventually(t, harness.WaitTimeout, func() error {
		for range 2 {
			now := map[changedClient]bool{}
			for _, c := range clients {
				now[c] = c.isServed()
			}
			if maps.Equal(now, last) {
				return nil
			}
			last = now
		}
		return fmt.Errorf("the results keep changing: %v", last)
	})
	return last
}

type randomChanges struct {
	*rand.Rand
	backend, tlsAddr string
	plainAddrs       []string
}

var changedApps, changedHosts, changedPaths = []string{"web", "api", "shop"}, []string{"a.example", "b.example", "c.example"}, []string{"/", "/admin"}

func (m randomChanges) clients(defaultAddr string) (all []changedClient) {
	for _, path := range changedPaths {
		all = append(all, changedClient{addr: defaultAddr, path: path, isDefault: true})
		for _, addr := range m.plainAddrs {
			all = append(all, changedClient{addr: addr, path: path})
		}
		for _, host := range changedHosts {
			all = append(all, changedClient{addr: m.tlsAddr, host: host, path: path})
		}
	}
	return all
}

func (m randomChanges) oneOf(words ...string) string { return words[m.IntN(len(words))] }

// next makes a change, which may be refused. It returns the command and all that it has printed.
func (m randomChanges) next(t *testing.T, p *harness.POP) (args []string, said string) {
	app, other, host := m.oneOf(changedApps...), m.oneOf(changedApps...), m.oneOf(changedHosts...)
	backend, service, route := app+m.oneOf("-1", "-2"), "service set "+app, app+" "+m.oneOf("", "", host)+m.oneOf(changedPaths...)
	args = strings.Fields(m.oneOf(
		"apply", "apply", "apply --prune", "undo", "undo",
		"backend add "+backend+" --app "+app+" --addr "+m.backend, "backend enable "+backend,
		"backend "+m.oneOf("drain", "disable", "remove")+" "+backend, "backend set "+backend+m.oneOf(" --app "+other, " --pop=nowhere", " --pop="),
		service+" --mode tcp --host= --cert= --listen "+m.oneOf(m.plainAddrs...)+m.oneOf("", " --http"),
		service+" --http --mode tls-terminate --cert self-signed --listen "+m.tlsAddr+" --host "+host,
		service+m.oneOf(" --add-host ", " --remove-host ")+host,
		service+m.oneOf(" --to=", " --to "+other, " --to web=100,api=0", " --fallback=", " --fallback "+other),
		service+m.oneOf(" --private", " --private=false", " --maintenance", " --maintenance=false", " --listen=", " --routed=false"),
		"service remove "+app, "route remove "+route,
		"route set "+route+m.oneOf(" --to "+other, " --allow 192.0.2.0/24", " --allow 127.0.0.0/8", " --allow off", " --status 404"),
		"client "+m.oneOf("deny", "allow", "forget", "forget")+m.oneOf(" all", " 127.0.0.0/8")+m.oneOf("", " --app "+app),
	))
	var dryRun []string
	switch args[0] {
	case "apply":
		args = append(args, writeMeshFile(t, m.file()))
		dryRun = append(slices.Clone(args), "--dry-run")
	case "undo":
		_, latest, _ := p.Run(t, "history", "--limit", "1")
		dryRun = []string{"undo", strings.Fields(latest)[0]}
		args = append(slices.Clone(dryRun), "--yes")
	}
	var foreseen string
	if dryRun != nil {
		_, stdout, stderr := p.Run(t, dryRun...)
		foreseen = stdout + stderr
	}
	_, stdout, stderr := p.Run(t, args...)
	for _, line := range strings.Split(stdout+stderr, "\n") {
		namesEffect := saysLoss.MatchString(line) || saysGain.MatchString(line)
		if dryRun != nil && namesEffect && !strings.Contains(withoutTense(foreseen), withoutTense(line)) {
			t.Fatalf("%q said %q, but its dry run said:\n%s", args, line, foreseen)
		}
	}
	return args, stdout + stderr
}

// file returns a random mesh file.
func (m randomChanges) file() string {
	services, backends := "services:\n", "backends:\n"
	for i, app := range changedApps {
		more := m.oneOf("", "", ", send_to: "+m.oneOf(changedApps...), ", fallback: "+m.oneOf(changedApps...))
		routes := m.oneOf("", ", routes: {/admin: {allow: 192.0.2.0/24}}", ", routes: {/admin: {to: "+m.oneOf(changedApps...)+"}}")
		site := fmt.Sprintf("  %s: {http: true, cert: self-signed, listen: %q, sni: %s%s%s}\n", app, m.tlsAddr, changedHosts[i], more, routes)
		services += m.oneOf("", site, site, "  "+app+": {private: true}\n", "  "+app+": {routed: true"+more+"}\n",
			fmt.Sprintf("  %s: {listen: %q%s}\n", app, m.plainAddrs[i%2], more))
		entry := fmt.Sprintf("  %s-1: {app: %[1]s, region: eu, addr: %q%s}\n", app, m.backend, m.oneOf("", "", ", draining: false, healthy: true"))
		backends += m.oneOf("", entry, entry, entry)
	}
	return services + backends + m.oneOf("client_rules:\n", "client_rules:\n", "", "client_rules: [{clients: all, app: web, action: deny}]\n")
}
