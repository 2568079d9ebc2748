package operator

import (
	"net"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"

	"github.com/edgeproxy/edgeproxy/cluster-tests/internal/harness"
	"github.com/edgeproxy/edgeproxy/internal/testkit/needs"
)

// TestRunToken: without api_token, only the owner's commands change the mesh, also from another directory.
func TestRunToken(t *testing.T) {
	needs.Declare(t)
	p := harness.StartPOP(t, harness.StartBackends(t, "sa"))
	for request, want := range map[string]int{
		"GET /metrics": 200, "GET /api/v1/status": 200, "GET /api/v1/requests": 401, "GET /api/v1/export": 401,
		"DELETE /api/v1/backends/sa-1": 401, "POST /api/v1/heartbeat/sa-1": 401,
	} {
		method, path, _ := strings.Cut(request, " ")
		if a := p.MustRequest(t, method, path, "", "Authorization: "); a.Code != want || want == 401 && !strings.Contains(a.Body, "sudo edgeproxy token add") {
			t.Errorf("%s without a token: %+v, want %d", request, a, want)
		}
	}
	elsewhere := &harness.POP{Dir: t.TempDir(), Env: []string{"GOCOVERDIR=" + os.Getenv("GOCOVERDIR")}}
	elsewhere.MustRun(t, "backend", "remove", "sa-1", "--api", p.API)
}

// TestStoppedPOPKeepsItsAPIToken: a server at the port of a stopped POP gets only a token that has ended.
func TestStoppedPOPKeepsItsAPIToken(t *testing.T) {
	needs.Declare(t, needs.Time)
	p := harness.NewPOP(t, "EDGEPROXY_API_ADDR="+harness.FreeAddress(t))
	p.Token = "correct-horse-battery-staple"
	file := filepath.Join(p.Dir, "edgeproxy.yaml")
	if err := os.WriteFile(file, []byte("api_token: "+p.Token+"\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	p.SetEnv("EDGEPROXY_CONFIG", file)
	p.Start(t)
	p.Stop(t)

	ln, err := net.Listen("tcp", p.API)
	if err != nil {
		t.Fatal(err)
	}
	var headers sync.Map
	other := &http.Server{Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		headers.Store(r.Header.Get("Authorization"), true)
		w.WriteHeader(http.StatusUnauthorized)
	})}
	go other.Serve(ln)
	p.Run(t, "status", "--api", p.API)
	other.Close()

	p.Start(t)
	p.MustRun(t, "token", "list")
	tokens := 0
	for header := range headers.Range {
		if header != "" {
			tokens++
		}
		if a := p.MustRequest(t, "GET", "/api/v1/status", "", "Authorization: "+header.(string)); a.Code != 401 {
			t.Errorf("the POP answers %d to %q", a.Code, header)
		}
	}
	if tokens != 1 {
		t.Errorf("the other server got %d tokens, want the old run token", tokens)
	}
}
