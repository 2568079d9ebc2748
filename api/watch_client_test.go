package api

import (
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"testing"
)

// Watch returns an error if the response is not a stream of events, or if the stream ends without
// the event "end".
func TestClientWatchBroken(t *testing.T) {
	for body, want := range map[string]error{
		`{"id":"a/1/1","type":"ready"}` + "\n": ErrUnreachable, `{"id":`: nil, "<html>\n": nil, "{}\n": nil, "": ErrUnreachable,
	} {
		srv := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { fmt.Fprint(w, body) }))
		c := dialTest(t, srv.Listener.Addr().String(), "")
		err := c.Watch(t.Context(), "", WatchFilter{}, func(Event) error { return nil })
		if err == nil || want != nil && !errors.Is(err, want) {
			t.Errorf("%q: %v, want %v", body, err, want)
		}
		srv.Close()
	}
}
