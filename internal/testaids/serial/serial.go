// Package serial makes an HTTP handler that is not safe for concurrent use safe.
//
// Tests need it for Pebble, the ACME test server: it writes to a new account without a lock, after other
// requests can find the account. A POP looks up its account for several orders at once.
package serial

import (
	"bytes"
	"io"
	"maps"
	"net/http"
	"net/http/httptest"
	"sync"
)

// Handler passes one request at a time to next. A client that stalls does not hold up the others,
// because it reads and writes outside the lock.
func Handler(next http.Handler) http.Handler {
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
