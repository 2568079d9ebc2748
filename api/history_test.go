package api

import (
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"unicode/utf8"

	"github.com/edgeproxy/edgeproxy/crdt/history"
)

// The user of the command line is the author of a change. A long name is cut between two characters.
func TestAuthor(t *testing.T) {
	for _, user := range []string{"ann@laptop", strings.Repeat("x", 128), "x" + strings.Repeat("é", 100)} {
		r := httptest.NewRequest(http.MethodPost, "/", nil)
		r.Header.Set(userHeader, user)
		a, _ := history.AuthorOf(withAuthor(r, "").Context())
		if len(user) <= 128 && a.Name != user || a.Name == "" || len(a.Name) > 128 || !utf8.ValidString(a.Name) || a.Via != history.ViaCLI {
			t.Errorf("%q became %q via %s", user, a.Name, a.Via)
		}
	}
}
