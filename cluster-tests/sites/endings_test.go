package sites

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/edgeproxy/edgeproxy/cluster-tests/internal/harness"
	"github.com/edgeproxy/edgeproxy/internal/testkit/needs"
)

// sendTo returns the response to a request such as "GET /a Cookie:b=1" as text, with one header on each line.
func sendTo(ctx context.Context, p *harness.POP, request string, body io.Reader) string {
	ctx, cancel := context.WithTimeout(ctx, harness.WaitTimeout)
	defer cancel()
	words := strings.Fields(request)
	req, _ := http.NewRequestWithContext(ctx, words[0], "http://"+p.ListenAddr()+words[1], body) // the URL is valid
	for _, header := range words[2:] {
		name, value, _ := strings.Cut(header, ":")
		req.Header.Add(name, value)
	}
	res, err := (&http.Transport{DisableKeepAlives: true}).RoundTrip(req)
	if err != nil {
		return "broken: " + err.Error()
	}
	defer res.Body.Close()
	var text strings.Builder
	_ = res.Header.Write(&text)
	if _, err := io.Copy(&text, res.Body); err != nil {
		return "broken: " + err.Error()
	}
	return fmt.Sprintf("status %d\n%s", res.StatusCode, text.String())
}

// checkResponse returns an error unless the response has all words, and lacks those with a ! before them.
func checkResponse(t *testing.T, p *harness.POP, request string, words ...string) error {
	got := sendTo(t.Context(), p, request, nil)
	for _, word := range words {
		if text, lacks := strings.CutPrefix(word, "!"); strings.Contains(got, text) == lacks {
			return fmt.Errorf("%s at %s: want %q in %.2000s", request, p.Node, word, got)
		}
	}
	return nil
}

func expectResponse(t *testing.T, p *harness.POP, request string, words ...string) {
	t.Helper()
	if err := checkResponse(t, p, request, words...); err != nil {
		t.Error(err)
	}
}

func awaitResponse(t *testing.T, p *harness.POP, request string, words ...string) {
	t.Helper()
	p.WaitFor(t, func() error { return checkResponse(t, p, request, words...) })
}

// writeFiles writes files below dir. A text that begins with "-> " makes a link.
func writeFiles(t *testing.T, dir string, files map[string]string) {
	for name, text := range files {
		path := filepath.Join(dir, name)
		err := os.MkdirAll(filepath.Dir(path), 0o755)
		if target, isLink := strings.CutPrefix(text, "-> "); err == nil && isLink {
			err = os.Symlink(target, path)
		} else if err == nil {
			err = os.WriteFile(path, []byte(text), 0o644)
		}
		if err != nil {
			t.Fatal(err)
		}
	}
}

func TestEndingMakesNoPagePublic(t *testing.T) {
	needs.Declare(t, needs.Time)
	p := harness.NewMesh(t, 1, "EDGEPROXY_APP=web").POPs[0]
	addr := harness.StartWebApp(t, "web-1", func(w http.ResponseWriter, r *http.Request) { w.Header()["Content-Type"] = r.URL.Query()["type"] })
	harness.MustRunAt(t, p, "service add web --http --mode tcp --cache")
	harness.MustRunAt(t, p, "backend add web-1 --app web --addr %s", addr)
	harness.MustRunAt(t, p, "route set web / --response-header Cache-Control:no-store")
	harness.MustRunAt(t, p, "route set web /*.txt --response-header off")
	harness.ExpectOutput(t, p, "route set web /*.png,json --response-header Cache-Control:public,max-age=600 --response-header A:1", "only if a directory")
	awaitResponse(t, p, "GET /a.png?type=image/png", "; hit", "public")
	expectResponse(t, p, "GET /a.png?type=image/png Cookie:user=ann", "; hit", "public")
	expectResponse(t, p, "GET /me.png?type=image/png Cookie:user=ann", "private, max-age=600", "!stored")
	expectResponse(t, p, "GET /me.txt?type=text/html", "Cache-Control: no-store")
	for _, query := range []string{"", "type=text/HTML", "type=application/ld%2Bjson"} {
		expectResponse(t, p, "GET /account/x.png?"+query, "Cache-Control: no-store", "!stored", "A: 1")
	}
}

func TestRewriteIntoADirectory(t *testing.T) {
	needs.Declare(t, needs.Time)
	dir := t.TempDir()
	writeFiles(t, dir, map[string]string{"v1/index.html": "first", "v2/index.html": "second", "index.html": "top", "404.html": "top",
		"mesh.yaml": `services: {web: {mode: tcp, http: true, routes: {/: {if_missing: /v2/index.html}, "/*.yaml": {status: 410}}}}`})
	p := harness.NewMesh(t, 1, "EDGEPROXY_APP=web", "EDGEPROXY_FILE_ROOTS="+dir).POPs[0]
	harness.MustRunAt(t, p, "service add web --http --mode tcp --cache")
	harness.MustRunAt(t, p, "backend add web-1 --app web --spa --files %s --addr %s", dir, harness.FreeAddress(t))
	harness.MustRunAt(t, p, "route set web /*.html --response-header Cache-Control:public,max-age=600")
	for prefix, page := range map[string]string{"/v1": "first", "/v2/": "second"} {
		harness.MustRunAt(t, p, "route set web /docs --to web --rewrite %s", prefix)
		awaitResponse(t, p, "GET /docs/index.html Cookie:a=1", "; hit", "public", page)
		expectResponse(t, p, "GET /docs?a", "Location: ./docs/?a")
		expectResponse(t, p, "GET /docs/missing", "status 404", "!top")
	}
	harness.MustRunAt(t, p, "route set web /about --to web --rewrite /v1/index.html")
	awaitResponse(t, p, "GET /about", "status 200", "first")

	harness.ExpectOutput(t, p, "apply "+dir+"/mesh.yaml", "/ to=web if_missing", "/*.yaml of web now answers 410")
	awaitResponse(t, p, "GET /about", "second")
	expectResponse(t, p, "GET /mesh.yaml", "status 410")
}
