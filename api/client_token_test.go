package api

import (
	"cmp"
	"encoding/json"
	"io"
	"net/http"
	"net/http/httptest"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/edgeproxy/edgeproxy/api/runtoken"
)

// tokenServer names a token file, records the other requests, and refuses them.
type tokenServer struct {
	db, addr      string
	namesFile     bool
	onRequest     func()
	tokens, peers []string
	bodies        []string
}

func startTokenServer(t *testing.T, namesFile bool) *tokenServer {
	s := &tokenServer{db: filepath.Join(t.TempDir(), "ró uting.db"), namesFile: namesFile, onRequest: func() {}}
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path != "/health" {
			s.peers = append(s.peers, r.RemoteAddr)
			body, _ := io.ReadAll(r.Body)
			s.tokens, s.bodies = append(s.tokens, sentToken(r)), append(s.bodies, string(body))
			s.onRequest()
			w.WriteHeader(http.StatusUnauthorized) // no body, so the connection could be used again
		} else if s.namesFile {
			w.Header().Set(HeaderTokenFile, (&url.URL{Path: runtoken.Path(s.db)}).EscapedPath())
		}
	}))
	t.Cleanup(server.Close)
	s.addr = server.Listener.Addr().String()
	return s
}

func (s *tokenServer) writeFile(t *testing.T, f runtoken.File) {
	body, _ := json.Marshal(f)
	if err := os.WriteFile(runtoken.Path(s.db), body, 0o600); err != nil {
		t.Error(err)
	}
}

func TestClientChoosesItsToken(t *testing.T) {
	for name, c := range map[string]struct {
		given, host, fileHost, settingHost, want string
		isNamed, isLocal, isKnown                bool
	}{
		"a given token wins":                 {given: "given", isNamed: true, isLocal: true, want: "given"},
		"named and local":                    {isNamed: true, isLocal: true, want: "run"},
		"localhost":                          {host: "localhost", isNamed: true, isLocal: true, want: "run"},
		"named, but of a POP with api_token": {isNamed: true, want: "fallback"},
		"named, but for another address":     {fileHost: "127.0.0.2", isNamed: true, isLocal: true, want: "fallback"},
		"api_addr has localhost":             {settingHost: "localhost", want: "fallback"},
		"known, of a POP at all addresses":   {fileHost: "[::]", isKnown: true, want: "run"},
		"known, but for another address":     {fileHost: "127.0.0.2", isKnown: true, want: "fallback"},
	} {
		t.Run(name, func(t *testing.T) {
			s := startTokenServer(t, c.isNamed)
			at := func(host string) string { return strings.Replace(s.addr, "127.0.0.1", cmp.Or(host, "127.0.0.1"), 1) }
			s.writeFile(t, runtoken.File{Token: "run", API: at(c.fileHost), IsLocal: c.isLocal})
			client, local := dialTest(t, at(c.host), c.given), LocalTokens{Settings: []SettingToken{{Token: "fallback", API: at(c.settingHost)}}}
			if c.isKnown {
				local.Databases = []string{s.db}
			}
			client.SetLocalTokens(local)
			if _, err := client.Status(t.Context()); err == nil || !slices.Equal(s.tokens, []string{c.want}) {
				t.Errorf("the server got %q, want %q once; error: %v", s.tokens, c.want, err)
			}
		})
	}
}

func TestClientRepeatsRequestOnceWithNewTokenAndConnection(t *testing.T) {
	s := startTokenServer(t, true)
	s.onRequest = func() {
		s.writeFile(t, runtoken.File{Token: strings.Repeat("x", len(s.tokens)+1), API: s.addr, IsLocal: true})
	}
	s.onRequest()
	sql := strings.Repeat("long ", 1000)
	_, err := dialTest(t, s.addr, "").Query(t.Context(), sql)
	if err == nil || !slices.Equal(s.tokens, []string{"x", "xx"}) || !slices.Equal(s.bodies, []string{sql, sql}) {
		t.Errorf("the server got the tokens %q and the bodies %.20q; error: %v", s.tokens, s.bodies, err)
	}
	if len(slices.Compact(slices.Clone(s.peers))) != len(s.peers) {
		t.Errorf("a connection was used again: %q", s.peers)
	}
}
