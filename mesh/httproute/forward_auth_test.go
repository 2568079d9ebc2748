package httproute_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/edgeproxy/edgeproxy/mesh/httproute"
)

func TestValuesOfForwardAuth(t *testing.T) {
	longestPath, mostHeaders := "sso/"+strings.Repeat("a", 511), "H0"
	for i := 1; i < 32; i++ {
		mostHeaders += fmt.Sprint(",H", i)
	}
	for _, c := range []struct{ server, headers, words, err string }{
		{server: "sso/?a=b,c ", headers: "remote-user, Remote-Groups", words: "forward_auth=sso/?a=b,c copy_headers=Remote-User,Remote-Groups"},
		{server: longestPath, headers: mostHeaders, words: "forward_auth=" + longestPath + " copy_headers=" + mostHeaders},
		{server: longestPath + "a", err: "at most 512"},
		{server: "", err: "is empty"},
		{server: "sso", err: `give "sso/"`},
		{server: "/check", err: "an app with a path"},
		{server: "https://ann:hush@sso/check", err: "backend add"},
		{server: "sso:9091/check", err: "backend add"},
		{server: "sso/?rd={uri}", err: "placeholder"},
		{server: "sso/a b", err: "escape"},
		{server: "sso/%", err: "escape"},
		{server: "off", headers: "A", err: "needs forward_auth"},
		{server: "sso/", headers: mostHeaders + ",A", err: "at most 32"},
		{server: "sso/", headers: "Remote_User", err: "letters, digits and -"},
		{server: "sso/", headers: "x-forwarded-for", err: "cannot set"},
		{server: "sso/", headers: "off", err: "empty value"},
	} {
		r, err := httproute.New("/", map[string]any{"forward_auth": c.server, "copy_headers": c.headers})
		if err == nil {
			if got := mustParse(t, r.String())[0].Words(); got != c.words {
				t.Errorf("%+v gives %s", c, got)
			}
		} else if c.err == "" || !strings.Contains(err.Error(), c.err) || strings.Contains(err.Error(), "hush") {
			t.Errorf("%+v gives %v", c, err)
		}
	}
}

func TestUserHeadersSpareWhatOtherPathsNeed(t *testing.T) {
	list := mustParse(t, "/a forward_auth=sso/ copy_headers=X-User,Authorization,Groups\n"+
		`/b request_header="x-user: {user}" request_header="Name: {user}" request_header="Cookie: u={user}" request_header="X-Key: 1"`)
	if got := list.UserHeaders(); !slices.Equal(got, []string{"Groups", "Name", "X-User"}) {
		t.Errorf("got %q", got)
	}
}
