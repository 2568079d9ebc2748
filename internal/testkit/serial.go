package testkit

import (
	"bytes"
	"io"
	"maps"
	"net/http"
	"net/http/httptest"
	"sync"
)

// This file passes requests to an HTTP handler one at a time.
//
// Tests need it for Pebble, the ACME test server: it writes to a new account without a lock, after other
// requests can find the account. A POP looks up its account for several orders at once.

// SerialHandler returns a handler that calls next under a lock. It reads the request and writes the answer
// outside the lock, so a client that stalls does not block other clients.
func SerialHandler(next http.Handler) http.Handler {
	var mu sync.Mutex
	record := func(r *http.Request) *httptest.ResponseRecorder {
		mu.Lock()
		defer mu.Unlock()
		answer := httptest.NewRecorder()
		next.ServeHTTP(answer, r)
		return answer
	}
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		body, err := io.ReadAll(r.Body)
		if err != nil {
			http.Error(w, err.Error(), http.StatusBadRequest)
			return
		}
		r = r.Clone(r.Context())
		r.Body = io.NopCloser(bytes.NewReader(body))
		answer := record(r)
		maps.Copy(w.Header(), answer.Header())
		w.WriteHeader(answer.Code)
		_, _ = answer.Body.WriteTo(w) // the client notices a failure
	})
}
