package httproute_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/edgeproxy/edgeproxy/mesh/httproute"
)

func TestChangesOfEndingsAndRewrites(t *testing.T) {
	type values = map[string]any
	var many []string
	for i := range 65 {
		many = append(many, fmt.Sprint(i))
	}
	for _, c := range []struct {
		before, pattern string
		change          values
		want            string // the routes, or a part of the error
	}{
		{"", "/a/*.JS,css,js", values{"status": 404}, "/a/*.css,js status=404"},
		{"", "/*.{js,css}", values{"status": 404}, "separated by commas"},
		{"", "/*.js,", values{"status": 404}, "separated by commas"},
		{"", "/*.js/a", values{"status": 404}, "no pattern"},
		{"", "/*." + strings.Join(many, ","), values{"status": 404}, "at most 64"},
		{"", "/*.js", values{"status": 404, "exact": true}, "cannot be exact"},
		{"", "/*.js", values{"status": 200}, "400 or more"},
		{"", "/*.js", values{"allow": "off"}, "cannot be off"},
		{"", "/*.js", values{"to": "a"}, "use a path"},
		{"/a to=a strip", "/a", values{"rewrite": "/b c"}, "/a to=a rewrite=/b%20c"},
		{"/a to=a rewrite=/b", "/a", values{"strip": true}, "/a to=a strip"},
		{"/a to=a rewrite=/b", "/a", values{"strip": false}, "/a to=a rewrite=/b"},
		{"/a to=a rewrite=/b", "/a", values{"rewrite": "/"}, "/a to=a strip"},
		{"/a to=a rewrite=/b", "/a", values{"status": 404}, "/a status=404"},
		{"/a to=a rewrite=/b", "/a", values{"if_missing": "b"}, "does not go with"},
		{"/a to=a", "/a", values{"rewrite": "/b", "strip": true}, "leave out strip"},
		{"/a to=a", "/a", values{"rewrite": "/b/$1"}, "placeholders"},
		{"/a to=a", "/a", values{"rewrite": "/b/../c"}, "dot segments"},
		{"", "/a", values{"rewrite": "/b"}, "needs to"},
		{"", "/a", values{"if-missing": "b", "strip": true}, "/a to=web strip if_missing=b"},
		{"/a to=a", "/a", values{"if_missing": "b"}, "/a to=a if_missing=b"},
		{"/a status=404", "/a", values{"if_missing": "b"}, "needs to"},
		{"/a allow=DE", "/a", values{"if_missing": ""}, "/a allow=DE"},
	} {
		before := mustParse(t, c.before)
		after, err := before.Change(before.WithOwnApp("web", httproute.Map{c.pattern: c.change}))
		if after.String() != c.want && !strings.Contains(fmt.Sprint(err), c.want) {
			t.Errorf("%q with %s %v: %q, %v; want %q", c.before, c.pattern, c.change, after, err, c.want)
		}
	}
}

func TestRewriteWinsAMerge(t *testing.T) {
	items, _ := httproute.Split("/a to=a rewrite=/b\n/a to=a strip if_missing=c")
	var order []httproute.Item
	for _, setting := range []string{"to", "rewrite", "strip", "if_missing"} {
		order = append(order, httproute.Item{Pattern: httproute.Pattern{Path: "/a"}, Setting: setting})
	}
	if text, notes := httproute.Join(order, items); text != "/a to=a rewrite=/b" || len(notes) != 2 {
		t.Errorf("%q with the notes %q", text, notes)
	}
}
