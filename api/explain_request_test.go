package api

import (
	"net/http"
	"net/http/httptest"
	"net/netip"
	"testing"

	"github.com/edgeproxy/edgeproxy/mesh"
)

func TestExplainKeySendsOnlyTheHash(t *testing.T) {
	queries := make(chan string, 1)
	pop := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		queries <- r.URL.RawQuery
		_, _ = w.Write([]byte("{}")) // if it fails, so does the call
	}))
	defer pop.Close()
	_, err := dialTest(t, pop.URL, "s3cret").ExplainRequest(t.Context(), netip.IPv4Unspecified(), "chat", RequestDetails{KeyHash: mesh.Hash("abc")})
	if err != nil {
		t.Fatal(err)
	}
	if got, want := <-queries, "app=chat&client=0.0.0.0&key_hash=ba7816bf8f01cfea"; got != want {
		t.Errorf("the query is %q, want %q", got, want)
	}
}
