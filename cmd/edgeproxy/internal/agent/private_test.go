package agent

import (
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
)

func TestAPrivateBackendKeepsItsRegionAtTheNextPOP(t *testing.T) {
	registersWith := func(code int, body string) string {
		s := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			if !strings.HasSuffix(r.URL.Path, "/register") {
				w.WriteHeader(http.StatusServiceUnavailable)
				return
			}
			w.WriteHeader(code)
			_, _ = io.WriteString(w, body)
		}))
		t.Cleanup(s.Close)
		return s.URL
	}
	c, far := configOf(), newFakePOP(t)
	c.Backend.Region = nil // an operator may have given the backend its region
	c.POPs = []string{registersWith(201, `{"pop":"region:eu"}`), far.URL}
	stop := run(t, c)
	eventually(t, "a registration at the far POP", func() bool { return far.count("POST /api/v1/register") > 0 })
	err := stop()
	far.Close()
	if err != nil || !strings.Contains(strings.Join(far.bodies, ""), `"region":"eu"`) {
		t.Errorf("the far POP got %q: %v", far.bodies, err)
	}
}
