package operator

import (
	"errors"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/edgeproxy/edgeproxy/cluster-tests/internal/harness"
	"github.com/edgeproxy/edgeproxy/internal/testkit/needs"
)

func addSite(t *testing.T, p *harness.POP, app string, handler http.HandlerFunc) (addr string) {
	addr = harness.FreeAddress(t)
	p.MustRun(t, "backend", "add", app+"-1", "--app", app, "--region", "eu", "--addr", harness.StartWebApp(t, app, handler))
	p.MustRun(t, "service", "add", app, "--http", "--mode", "tcp", "--listen", addr)
	harness.WaitForListener(t, addr)
	return addr
}

func serveWell(http.ResponseWriter, *http.Request) {}

func TestAlertIsToldOnceThroughAnUpgradeAndARestart(t *testing.T) {
	needs.Declare(t, needs.Time)
	p, team := harness.NewMesh(t, 1, "EDGEPROXY_HTTP_ADDR=off").POPs[0], harness.ServeReceiver(t, harness.Listen(t))
	addSite(t, p, "shop", serveWell)
	addSite(t, p, "staging", serveWell)
	p.MustRun(t, "alert", "add", "team", team.URL, "--app", "shop", "--after", "1h")
	p.SQL(t, "UPDATE alerts SET after_secs = 5")
	p.MustRun(t, "backend", "drain", "staging-1")
	harness.ExpectExit(t, p, "status --fail-on outage --app shop", 0)
	harness.ExpectExit(t, p, "status --fail-on outage --app shop,staging", 3, "staging")
	harness.ExpectExit(t, p, "status --fail-on outage --app shpo", 2, "shpo")

	p.MustRun(t, "backend", "drain", "shop-1")
	_, text := team.Await(t, "begins shop")
	harness.ExpectWords(t, text, "backend", "\n  edgeproxy ", "from POP "+p.Node)
	p.WaitFor(t, func() error {
		if content, err := os.ReadFile(p.DB + ".alerts"); !strings.Contains(string(content), "outage shop") {
			return fmt.Errorf("the ledger is %q: %v", content, err)
		}
		return nil
	})
	p.Kill(t)
	p.Start(t)
	p.Upgrade(t)
	p.MustRun(t, "backend", "enable", "shop-1")
	if told, text := team.Await(t, "ends shop"); !slices.Equal(told, []string{"begins shop", "ends shop"}) {
		t.Errorf("the team has got:\n%s", text)
	}
	p.MustRun(t, "backend", "remove", "shop-1")
	p.MustRun(t, "service", "remove", "shop")
	harness.WaitForWarning(t, p, true, "alert team can miss an outage: there is no app shop")
}

func TestNewPOPTellsOfTheDeathOfTheFirst(t *testing.T) {
	needs.Declare(t, needs.Time)
	m, team := harness.NewMesh(t, 1), harness.ServeReceiver(t, harness.Listen(t))
	first := m.POPs[0]
	first.MustRun(t, "alert", "add", "team", team.URL, "--after", "5s")
	first.MustRun(t, "alert", "add", "monitor", team.URL, "--after", "5s", "--format", "heartbeat")
	second := m.Add(t)
	second.Start(t)
	harness.WaitForMesh(t, first, second)
	harness.WaitForResult(t, "SELECT count(*) FROM alert_urls", "4", second)

	first.Kill(t)
	_, text := team.Await(t, "begins POP "+first.Node)
	harness.ExpectWords(t, text, "outage begins", "reaches no other POP")
	before := team.Heartbeats.Load()
	second.WaitFor(t, func() error {
		if team.Heartbeats.Load() == before {
			return errors.New("no heartbeat")
		}
		return nil
	})
	first.Start(t)
	team.Await(t, "ends POP "+first.Node)
}

func TestAlertKeepsItsURLSecret(t *testing.T) {
	needs.Declare(t, needs.Time)
	m, team := harness.NewMesh(t, 2, "EDGEPROXY_LOG_LEVEL=debug"), harness.ServeReceiver(t, harness.Listen(t))
	p, peer, file := m.POPs[0], m.POPs[1], filepath.Join(t.TempDir(), "url")
	if err := os.WriteFile(file, []byte("\ufeff"+team.URL+" \r\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	outputs := p.MustRun(t, "alert", "add", "team", "@"+file, "--json")
	reader := strings.TrimSpace(p.MustRun(t, "token", "add", "reader"))
	team.Refuses.Store(true)
	for _, command := range []string{"test team", "add team URL", "add URL team", "add URL URL", "add x y URL", "add x @URL", "remove URL",
		"add x URL --app URL", "add x URL --format telegram", "add x URL --format heartbeat --severity risk", "add x URL --token " + reader} {
		code, out, errs := p.Run(t, strings.Fields("alert "+strings.ReplaceAll(command, "URL", team.URL))...)
		if outputs += out + errs; code == 0 {
			t.Errorf("alert %s succeeds", command)
		}
	}
	harness.WaitForWarning(t, peer, true, "alert team", "404")
	for _, command := range []string{"export", "history --json", "status --json", "alert list --json"} {
		outputs += peer.MustRun(t, strings.Fields(command)...)
	}
	team.Refuses.Store(false)
	peer.WaitFor(t, func() error { return peer.RunCommand("alert", "test", "team") })
	harness.WaitForWarning(t, p, false, "alert team")
	outputs += peer.MustRun(t, "query", "SELECT * FROM alerts") + peer.Log.String()
	files, _ := filepath.Glob(p.DB + "*")
	for _, name := range files {
		content, _ := os.ReadFile(name)
		outputs += string(content)
	}
	if lines := harness.LinesWith(outputs+p.Log.String(), harness.ReceiverSecret); len(lines) > 0 {
		t.Errorf("the URL is in %q", lines)
	}

	p.MustRun(t, "alert", "remove", "team")
	p.MustRun(t, "undo", p.LatestChange(t).Change, "--yes")
	harness.WaitForWarning(t, p, true, "alert team", "lacks its URL")
}

func TestSiteThatFailsItsOnlyVisitorIsNotWell(t *testing.T) {
	needs.Declare(t, needs.Time)
	p := harness.NewMesh(t, 1, "EDGEPROXY_HTTP_ADDR=off").POPs[0]
	owner := harness.NewVisitor(t, addSite(t, p, "shop", func(w http.ResponseWriter, r *http.Request) {
		if r.Host != "known.test" {
			w.WriteHeader(http.StatusBadRequest)
		}
	}), false)
	for _, step := range [][3]string{{"other.test", "400", "No request has succeeded yet: shop"}, {"known.test", "200", "All is well"}} {
		owner.Expect(t, "http://"+step[0]+"/", "", step[1])
		p.WaitFor(t, func() error {
			if out := p.MustRun(t, "status", "--fail-on", "risk"); !strings.HasPrefix(out, step[2]) {
				return fmt.Errorf("want %q in\n%s", step[2], out)
			}
			return nil
		})
	}
}
