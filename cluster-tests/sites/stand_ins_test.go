package sites

import (
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/cluster-tests/internal/harness"
	"github.com/edgeproxy/edgeproxy/internal/testkit/needs"
)

// fileSite is a site with a cache. Each of its two POPs has a directory with spa, whose files contain their names.
type fileSite struct {
	t         *testing.T
	near, far *harness.POP
	dir       string // of near
}

func startFileSite(t *testing.T) fileSite {
	m, dirs := harness.PlanMesh(t, 2), []string{t.TempDir(), t.TempDir()}
	s := fileSite{t, m.POPs[0], m.POPs[1], dirs[0]}
	for i, own := range []string{"near.pdf about.html", "far.pdf team.html"} {
		for name := range strings.FieldsSeq("index.html 404.html nobody.png .env " + own) {
			harness.Overwrite(t, dirs[i]+"/"+name, []byte(name))
		}
		m.POPs[i].SetEnv("EDGEPROXY_FILE_ROOTS", dirs[i])
		m.POPs[i].SetEnv("EDGEPROXY_PROXY_PROTOCOL", "off")
		m.POPs[i].SetEnv("EDGEPROXY_APP", "web")
	}
	m.Start(t)
	s.run("service add web --http --mode tcp --cache")
	s.run("route set web /f --to files --strip --response-header Cache-Control:public,max-age=3600")
	for i, pop := range m.POPs {
		s.run(fmt.Sprintf("backend add files-%d --app files --spa --files %s --pop %s --addr %s", i, dirs[i], pop.Node, harness.FreeAddress(t)))
	}
	return s
}

func (s fileSite) run(command string) string { return s.near.MustRun(s.t, strings.Fields(command)...) }

// expect waits until "METHOD PATH [ACCEPT [BODY]]" gets an answer that begins as "STATUS BODY|CACHE-CONTROL|CACHE-STATUS".
// NEW in the path differs in each attempt, so that the cache does not repeat an answer that came too early.
func (s fileSite) expect(request, want string) {
	s.t.Helper()
	words := append(strings.Fields(request), "", "")
	s.near.WaitFor(s.t, func() error {
		path := strings.Replace(words[1], "NEW", fmt.Sprint(time.Now().UnixNano()), 1)
		req, _ := http.NewRequest(words[0], "http://"+s.near.Listen+path, strings.NewReader(words[3]))
		req.Header.Set("Accept", words[2])
		res, err := http.DefaultClient.Do(req)
		if err != nil {
			return err
		}
		defer res.Body.Close()
		body, err := io.ReadAll(res.Body)
		if got := fmt.Sprintf("%d %s|%s|%s", res.StatusCode, body, res.Header.Get("Cache-Control"), res.Header.Get("Cache-Status")); !strings.HasPrefix(got, want) {
			return fmt.Errorf("%s gets %q, want %q", request, got, want)
		}
		return err
	})
}

func (s fileSite) expectFilesBeforePages() {
	s.expect("GET /f/far.pdf text/html", "200 far.pdf|public")
	s.expect("GET /f//near.pdf text/html", "200 near.pdf|public")
	s.expect("GET /f/about", "200 about.html|public,max-age=3600|edgeproxy; hit")
	s.expect("GET /f/gone.pdf text/html", "200 index.html|no-cache|")
	s.expect("GET /f/cart/7 */*", "200 index.html|no-cache|")
	s.expect("GET /f/cart/7 application/json", "404 404.html|no-store|")
	s.expect("GET /f/gone.js */*", "404 404.html|no-store|")
	s.expect("HEAD /f/gone.js", "404 |no-store|")
	s.expect("GET /f/.env text/html", "404 404.html")
}

// expectOneRequest checks that the limit of a route counts each request for a path once.
func (s fileSite) expectOneRequest(route, path string) {
	s.run("route set web " + route + " --rate-limit 1/1h")
	s.expect("GET "+path, "200")
	s.expect("GET "+path, "429")
	s.run("route remove web " + route + " --force")
}

func TestStandIns(t *testing.T) {
	needs.Declare(t, needs.Time)
	s := startFileSite(t)
	s.expectFilesBeforePages()
	s.expectOneRequest("/f/about.html", "/f/about")
	s.expectOneRequest("/f/about", "/f/about")
	s.expectOneRequest("/f/index.html", "/f/cart/7")

	s.run("route set web /f --allow 127.0.0.0/8 --force")
	s.run("route set web /f/open --allow off --force")
	s.expect("GET /f/open/gone.js", "404 404 Not Found")
	s.expect("GET /f/gone.js", "404 404.html")
	s.run("route set web /f --allow off --force")
	waitForOutput(t, s.near, "requests --json --status 404", "begins with a dot")
	s.expect("GET /f/team", "200 team.html|public,max-age=3600|edgeproxy; hit")
	s.run("route set web /f --if-missing /nobody.png")
	s.expect("GET /f/7.png image/*", "200 nobody.png|no-cache|")
	s.expect("GET /f/team", "200 team.html|public,max-age=3600|edgeproxy; hit")
	for _, name := range []string{"about.html", "team.html", "nobody.png", "404.html"} {
		s.run("route set web /f/" + name + " --allow 192.0.2.0/24 --force")
	}
	for _, path := range []string{"/f/about", "/f//ab%6fut", "/f/team", "/f/7.png"} {
		s.expect("GET "+path, "403")
	}
	s.expect("GET /f/.env", "404 404 Not Found")
	s.run("route set web /f/team.html --allow 127.0.0.0/8 --force")
	s.expect("GET /f/team", "200 team.html|private")

	app := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		body, _ := io.ReadAll(r.Body)
		w.Header()["Cache-Control"] = r.URL.Query()["mark"]
		fmt.Fprintf(w, "%s %s%s", r.Method, r.URL.Path, body)
	}))
	defer app.Close()
	s.run("route set web /f --if-missing shop --force")
	s.run("backend add shop --app shop --addr " + app.Listener.Addr().String())
	s.expect("GET /f/cart text/html", `200 GET /f/cart||edgeproxy; fwd=miss; detail="not kept`)
	for _, id := range []string{"files-2", "files-3"} { // the file is now in the fourth copy
		s.run("backend add " + id + " --app files --files " + s.dir + " --addr " + harness.FreeAddress(t))
	}
	s.expect("GET /f/far.pdf", "200 far.pdf")
	s.expect("PUT /f/near.pdf */* +body", "200 PUT /f/near.pdf+body||")
	s.expect("GET /f/new?mark=s-maxage=600", "200 GET /f/new|s-maxage=600|edgeproxy; hit")
	harness.Overwrite(t, s.dir+"/new", []byte("new"))
	s.expect("GET /f/new?mark=s-maxage=600", "200 new|")
	s.run("route set web /f/own --response-header Cache-Control:private,max-age=3600")
	s.expect("GET /f/own?mark=public,max-age=5", `200 GET /f/own|max-age=5, private|edgeproxy; fwd=miss; detail="not kept`)
	s.run("service set shop --http --maintenance --force")
	s.expect("GET /f/cart", "503")
	s.expect("GET /f/near.pdf", "200")
	s.run("service set shop --maintenance=false")
	for i := range 4 {
		s.run(fmt.Sprint("backend remove files-", i))
	}
	s.expect("GET /f/cart", "200 GET /f/cart")
	s.run("client deny 127.0.0.0/8 --app shop")
	s.expect("GET /f/cart", "403")
}
