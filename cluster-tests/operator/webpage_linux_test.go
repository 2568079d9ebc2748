package operator

import (
	"fmt"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/cluster-tests/internal/harness"
	"github.com/edgeproxy/edgeproxy/internal/testkit/needs"
)

func waitForText(page *harness.Browser, id string, words ...string) {
	for _, word := range words {
		page.WaitFor(fmt.Sprintf("byID(%q).innerText.includes(%q)", id, word), "true")
	}
}

// TestWebPage: the web page of a POP shows that a backend is down, and shows names as text, not as HTML.
func TestWebPage(t *testing.T) {
	needs.Declare(t, needs.Debian("chromium"))
	const script = `<img src=x onerror=document.title=1>`
	dying := harness.Listen(t) // a backend that only accepts
	defer dying.Close()
	m := harness.NewMesh(t, 2, "EDGEPROXY_ALLOW_BACKENDS=127.0.0.0/8", "EDGEPROXY_APP=*")
	p := m.POPs[0]
	rows := harness.StartBackends(t, "us")
	if err := p.Write(harness.InsertSQL(append(rows, harness.BackendRow("b", "sa", harness.AddrOf(dying)).WithApp("web"), harness.BackendRow(script, "sa", rows[0].Addr).WithApp("<b>x</b>"))...)); err != nil {
		t.Fatal(err)
	}
	page := harness.OpenBrowser(t, "http://"+p.API+"/", 1200, false)
	waitForText(page, "problems", "All 3 backends of 3 apps are up")
	waitForText(page, "pops", " ms")
	page.WaitFor(`byID('problems').nextElementSibling.id`, "web") // the sites come first, also in a mesh
	page.Eval(`document.querySelectorAll('details').forEach(d => d.open = true)`)
	waitForText(page, "apps", script, "<b>x</b>")
	if got := page.Eval(`document.title + document.images.length`); got != "edgeproxy0" {
		t.Errorf("a name became HTML: %s", got)
	}
	page.SaveScreenshot("light")

	dying.Close()
	waitForText(page, "problems", "web: no backend can serve: b")
	waitForText(page, "changes", "backend b is down")
	testWarningsOfPage(t, page)

	const change = `describeChange({ rows: 2, cells: [{ table: 'backends', key: 'b', column: 'app', old: '', new: 'web' }] })`
	if got := page.Eval(change); got != `backends b: app "" → web; and 1 more row` {
		t.Errorf("a change: %q", got)
	}

	// With the keyboard alone: why is a client sent to another region?
	page.Eval(`document.getElementById('client').focus()`)
	page.TypeText("200.160.2.3")
	page.Eval(`document.getElementById('app').value = 'myapp'`)
	page.PressKey("Enter", 13)
	waitForText(page, "answer", "goes to us-1: lowest score in the other regions; no backend in the client's or the POP's region takes new connections")
	page.SaveScreenshot("wrong")
	for _, url := range page.Urls {
		if !strings.HasPrefix(url, "http://"+p.API+"/") && !strings.HasPrefix(url, "data:") && url != "about:blank" {
			t.Errorf("the page asks %s", url)
		}
	}

	narrow := harness.OpenBrowser(t, "http://"+p.API+"/", 360, true)
	narrow.WaitFor(`document.documentElement.scrollWidth + ' ' + byID('pops').rows.length`, "360 3")
	narrow.Eval(`document.querySelector('details').open = true`)
	<-time.After(time.Second)
	narrow.SaveScreenshot("narrow")

	// If the POP hangs, the page says that its numbers are old.
	p.Signal(t, syscall.SIGSTOP)
	defer p.Signal(t, syscall.SIGCONT)
	waitForText(page, "problems", "This POP does not answer. The data below is from")
	page.SaveScreenshot("hangs")
	p.Signal(t, syscall.SIGCONT)
	waitForText(page, "problems", "web: no backend can serve: b")
}

// testWarningsOfPage lets the page draw made-up warnings: a silent POP with six effects, and a group about one app.
func testWarningsOfPage(t *testing.T, page *harness.Browser) {
	const draw = `last.status.advice = []; last.status.warnings = [
		...[1, 2, 3, 4, 5, 6].map(n => ({ text: 'effect ' + n, severity: 'outage', group: 'app' + n, cause: 'eu', help: 'backends-down', command: 'list\nfind' })),
		...['<b>fails</b>', 'is down'].map(text => ({ text, severity: 'risk', group: 'web', help: '"><i>', command: '<u>' })),
		{ text: 'eu is silent', severity: 'risk', cause: 'eu', help: 'pop-does-not-answer' }
	]; showProblems(); `
	const texts = `.map(e => e.textContent).join('|')`
	for expression, want := range map[string]string{
		`[...byID('problems').querySelectorAll('p, .warnings > li > div')]` + texts: "2 warnings|outage eu is silent|risk <b>fails</b>",
		`[...byID('problems').querySelectorAll('.texts li')]` + texts:               "effect 1|effect 2|effect 3|effect 4|Show 2 more effects|is down",
		`[...byID('problems').querySelectorAll('code')]` + texts:                    "list|find|<u>",
		`[...byID('problems').querySelectorAll('a')].map(a => a.hash).join('')`:     "#pop-does-not-answer#backends-down#%22%3E%3Ci%3E",
		`String(byID('problems').querySelectorAll('b, i, u').length)`:               "0",

		`byID('problems').querySelector('button').click(); window.n = byID('problems').querySelectorAll('.texts bdi').length; toggleAllWarnings(); String(n)`: "7",
	} {
		if got := page.Eval(draw + expression); got != want {
			t.Errorf("%s is %q, want %q", expression, got, want)
		}
	}
}

// TestWebPageFollowsFast: the page shows that a backend is down within two seconds after the POP knows.
func TestWebPageFollowsFast(t *testing.T) {
	needs.Declare(t, needs.Variant, needs.Machine, needs.Debian("chromium"))
	dying := harness.Listen(t)
	defer dying.Close()
	rows := append(harness.StartBackends(t, "us"), harness.BackendRow("b", "sa", harness.AddrOf(dying)).WithApp("web"))
	p := harness.StartPOP(t, rows, harness.ServeAllApps, "EDGEPROXY_HEALTH_CHECK=tcp interval=1s timeout=1s")
	page := harness.OpenBrowser(t, "http://"+p.API+"/", 1200, false)
	waitForText(page, "problems", "All 2 backends of 2 apps are up")
	dying.Close()
	p.WaitFor(t, func() error { return p.CheckState("b", "down") })
	began := time.Now()
	waitForText(page, "problems", "web: no backend can serve: b")
	if took := time.Since(began); took > 2*time.Second {
		t.Errorf("the page took %s, want at most 2 s", took)
	}
}

// TestWebPageWithToken: without a token the page shows nothing, and a read-only
// token is enough.
func TestWebPageWithToken(t *testing.T) {
	needs.Declare(t, needs.Debian("chromium"))
	p := harness.StartPOP(t, harness.StartBackends(t, "sa"), "EDGEPROXY_API_TOKEN=correct-horse-battery-staple")
	p.Token = "correct-horse-battery-staple"
	_, secret, _ := p.Run(t, "token", "add", "me")
	page := harness.OpenBrowser(t, "http://"+p.API+"/", 800, false)
	says := func(want string) { page.WaitFor(fmt.Sprintf("document.body.innerText.includes(%q)", want), "true") }
	says("This POP needs a token")
	page.Eval(`document.getElementById('token').focus()`)
	page.TypeText(strings.TrimSpace(secret))
	page.PressKey("Enter", 13)
	says("The only backend is up")
	says("The history needs an admin token")
}

// TestWebPageOfServices: the page shows services, traffic, the history and the map, and unfolds the apps with a problem.
func TestWebPageOfServices(t *testing.T) {
	needs.Declare(t, needs.Debian("chromium"))
	p := harness.NewMesh(t, 2, "EDGEPROXY_ALLOW_BACKENDS=127.0.0.0/8").POPs[0]
	listen, greeter := harness.FreeAddress(t), harness.StartBackend(t, "x", "sa").Addr
	for _, app := range []string{"web", "constructor", "<i>"} {
		harness.MustRunAt(t, p, "backend add %s-1 --app %[1]s --region sa --addr %s", app, greeter)
	}
	harness.MustRunAt(t, p, "backend add dead-1 --app dead --region sa --addr %s", harness.RefusingAddr(t))
	harness.MustRunAt(t, p, "service add web --listen %s --mode tls-terminate --sni localhost --cert self-signed", listen)
	harness.MustRunAt(t, p, "probe web")
	page := harness.OpenBrowser(t, "http://"+p.API+"/", 1200, false)
	waitForText(page, "history-note", "The history needs an admin token")
	page.SignIn(p.RunToken())
	for expression, want := range map[string]string{
		`byID('services').innerText`: "web\tlocalhost\t" + listen + ": 1 problem\tTLS\tself-signed", // only one POP of a machine gets the address
		`byID('history').innerText`:  "backends <i>-1 added",
		`byID('map').querySelectorAll('circle').length + ' dots, ' + /\d ms/.test(byID('map').textContent)`: "2 dots, true",
		`[...entries].filter(([, e]) => e.open).map(([app]) => app) + ' is open'`:                           "dead,web is open",
		`/^[1-9].* B$/.test(entries.get('web').querySelector('[data-name="Bytes out"]').textContent)`:       "true",
		`new Set([...document.querySelectorAll('[data-name=Failed]')].map(e => e.offsetLeft)).size + ' x'`:  "1 x",
	} {
		harness.Eventually(t, harness.WaitTimeout, func() error {
			if got := page.Eval(expression); !strings.Contains(got, want) {
				return fmt.Errorf("%s is %q, want %q", expression, got, want)
			}
			return nil
		})
	}
	if got := page.Eval(`document.querySelectorAll('details[open]').length + ' ' + document.querySelectorAll('i').length`); got != "2 0" {
		t.Errorf("unfolded apps, and names that became HTML: %s", got)
	}
}

// TestWebPageOfManyBackends: the page draws ten thousand backends within a
// second.
func TestWebPageOfManyBackends(t *testing.T) {
	needs.Declare(t, needs.Machine, needs.Debian("chromium"))
	p := harness.StartPOP(t, nil, harness.NoHealthChecks)
	p.SQL(t, `WITH RECURSIVE n(i) AS (SELECT 0 UNION ALL SELECT i+1 FROM n WHERE i < 9999)
		INSERT INTO backends SELECT printf('b%05d', i), 'app' || (i % 50), 'sa', '10.50.1.1', 8080, 1, 1, 100, 0, 0 FROM n`)
	page := harness.OpenBrowser(t, "http://"+p.API+"/", 1200, false)
	page.WaitFor(`document.querySelectorAll('details').length`, "50")
	took := page.Eval(`(() => { document.querySelectorAll('details').forEach(d => d.open = true); const began = performance.now(); showProblems(); showPOPs(); showApps(); document.body.offsetHeight; return performance.now() - began })()`)
	t.Logf("painted in %s ms", took)
	if ms := 0.0; func() bool { _, err := fmt.Sscan(took, &ms); return err != nil || ms > 1000 }() {
		t.Errorf("it takes %s ms to paint 10,000 backends", took)
	}
}
