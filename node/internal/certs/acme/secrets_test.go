package acme

import (
	"bytes"
	"fmt"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/rs/zerolog"
)

// withTokens returns the URL of a directory with a token in each of its parts.
func withTokens(directory, path string) string {
	return strings.Replace(originOf(directory), "://", "://s3cret-user:s3cret-word@", 1) + path + "?key=s3cret-query"
}

func TestFailedOrderRevealsNoSetting(t *testing.T) {
	t.Parallel()
	respond := func(status int, contentType, format string) http.HandlerFunc {
		return func(w http.ResponseWriter, r *http.Request) {
			w.Header().Set("Content-Type", contentType)
			w.WriteHeader(status)
			fmt.Fprintf(w, format, r.RequestURI)
		}
	}
	for name, handler := range map[string]http.HandlerFunc{
		"no response": func(http.ResponseWriter, *http.Request) { panic(http.ErrAbortHandler) },
		"error page":  respond(404, "text/html", "<p>Cannot GET %s</p>"),
		"bad JSON":    respond(400, "application/problem+json", "{%s"),
		"problem":     respond(403, "application/problem+json", `{"detail":"s3cret-key-id may not use %s"}`),
		"redirect": func(w http.ResponseWriter, r *http.Request) {
			http.Redirect(w, r, "https://127.0.0.1:1"+r.RequestURI, http.StatusFound)
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			authority := startPebble(t, 90*day, false)
			authority.intercept = func(w http.ResponseWriter, r *http.Request) bool { handler(w, r); return true }
			m, pops := newMesh(t, withTokens(authority.directory, "/acme/s3cret-path/directory"))
			var log bytes.Buffer
			m.alive = []string{"a"}
			pops["a"].log, pops["a"].cfg.EABKeyID = zerolog.New(zerolog.SyncWriter(&log)), "s3cret-key-id"
			m.after(0)
			problem := m.row().Problem
			if all := problem + pops["a"].AccountProblem() + log.String(); problem == "" || strings.Contains(all, "s3cret") {
				t.Errorf("want a problem without a secret: %s", all)
			}
		})
	}
}

func TestIssuedCertificateRevealsNoToken(t *testing.T) {
	t.Parallel()
	authority := startPebble(t, 90*day, false)
	m, pops := newMesh(t, withTokens(authority.directory, "/dir"))
	m.after(0)
	m.after(time.Minute)
	m.after(time.Hour)
	authority.wantIssued(t, 1)
	if row := fmt.Sprintf("%+v", m.row().Orders); strings.Contains(row, "s3cret") {
		t.Errorf("the row has a token: %s", row)
	}
	pops["b"].cfg.Directory = "https://127.0.0.1:1/directory"
	if _, err := pops["b"].Revoke(t.Context(), Revocation{Name: www}); err == nil || !strings.Contains(err.Error(), "set acme_directory back") {
		t.Errorf("revocation with another authority: %v", err)
	}
	if _, err := pops["a"].Revoke(t.Context(), Revocation{Name: www}); err != nil {
		t.Error(err)
	}
}

func TestUsualDirectoriesAreStoredInFull(t *testing.T) {
	for _, directory := range []string{LetsEncrypt, staging[LetsEncrypt], "https://acme.zerossl.com/v2/DV90", "https://ca.internal/acme/acme/directory"} {
		if got := issuerName(directory); got != directory {
			t.Errorf("%s is stored as %s, although it has no secret", directory, got)
		}
	}
}
