package api

import (
	"net/http"
	"net/http/httptest"
	"net/netip"
	"strings"
	"testing"

	"github.com/edgeproxy/edgeproxy/internal/affinitykey"
)

func TestExplainKeySendsOnlyTheHashAndRecognisesAnOlderPOP(t *testing.T) {
	queries := make(chan string, 1)
	older := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		queries <- r.URL.RawQuery
		writeError(w, http.StatusBadRequest, "key_hash", "unknown parameter in the URL")
	}))
	defer older.Close()
	_, err := ExplainRequest(t.Context(), dialTest(t, older.URL, ""), netip.IPv4Unspecified(), "chat", "", RequestDetails{KeyHash: affinitykey.Hash("abc")})
	if err == nil || !strings.Contains(err.Error(), "upgrade it") {
		t.Errorf("the error is %v", err)
	}
	if got, want := <-queries, "app=chat&client=0.0.0.0&key_hash=ba7816bf8f01cfea"; got != want {
		t.Errorf("the query is %q, want %q", got, want)
	}
}
