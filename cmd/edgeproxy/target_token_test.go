package main

import (
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
)

func TestAPITokenOfAFileGoesOnlyToItsPOP(t *testing.T) {
	const apiToken, other = "the-api-token", "127.0.0.1:1"
	for name, c := range map[string]struct {
		apiAddr, tokenFile string // HERE is the address that the command asks
		isSent             bool
	}{
		"no token file":                   {apiAddr: "HERE", isSent: true},
		"another api_addr":                {apiAddr: other},
		"the POP has moved to a new port": {apiAddr: "HERE", tokenFile: `{"token":"run","api":"` + other + `"}`},
	} {
		t.Run(name, func(t *testing.T) {
			var isAsked, isSent atomic.Bool
			server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
				isAsked.Store(true)
				if strings.Contains(r.Header.Get("Authorization"), apiToken) {
					isSent.Store(true)
				}
				w.WriteHeader(http.StatusUnauthorized)
			}))
			defer server.Close()
			here, dir := server.Listener.Addr().String(), t.TempDir()
			file, db := filepath.Join(dir, "pop.yaml"), filepath.Join(dir, "routing.db")
			settings := fmt.Sprintf("api_token: %s\napi_addr: %s\ndb_path: %s\n", apiToken, strings.Replace(c.apiAddr, "HERE", here, 1), db)
			if err := errors.Join(os.WriteFile(file, []byte(settings), 0o600), os.WriteFile(db+".token", []byte(c.tokenFile), 0o600)); err != nil {
				t.Fatal(err)
			}
			run([]string{"status", "--config", file, "--api", here}, nil, io.Discard, io.Discard, nil)
			if !isAsked.Load() || isSent.Load() != c.isSent {
				t.Errorf("the server was asked: %t; it got api_token: %t, want %t", isAsked.Load(), isSent.Load(), c.isSent)
			}
		})
	}
}
