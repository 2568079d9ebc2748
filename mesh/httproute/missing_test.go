package httproute_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/edgeproxy/edgeproxy/mesh/httproute"
)

func TestValuesOfIfMissing(t *testing.T) {
	for text, want := range map[string]string{
		"web": "web", "/a/index.html": "/a/index.html", "/ü.png": "/%C3%BC.png", "/a%20b": "/a%20b",
		"index.html": "", "a/b": "", "a,b": "", "@app": "", "=404": "", "$uri": "", "off": "", "127.0.0.1:80": "",
		"/a/../b": "", "/%2e%2e/b": "", "//a": "", "/a?b": "", "/a /b": "", "/" + strings.Repeat("ü", 200): "",
	} {
		r, err := httproute.New("/", map[string]any{"to": "files", "if_missing": text})
		if r.Value("if_missing") != want || (err != nil) != (want == "") {
			t.Errorf("%q gives %q and %v, want %q", text, r.Value("if_missing"), err, want)
		}
	}
}

func TestAppOfIfMissingIsATarget(t *testing.T) {
	list, err := httproute.Parse("/ to=files if_missing=web\n/a to=files if_missing=/a.html\n/b to=api")
	if got := fmt.Sprint(list.Targets(), list.UsesOwnApp("web", nil), err); got != "[api files web] true <nil>" {
		t.Error(got)
	}
	if d := httproute.NewTable(list).Match("", "/b/c"); d.IfMissing != "" {
		t.Errorf("a route with another target has the stand-in %q", d.IfMissing)
	}
}
