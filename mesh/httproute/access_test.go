package httproute_test

import (
	"net/netip"
	"testing"

	"github.com/edgeproxy/edgeproxy/mesh/httproute"
)

func TestFrontControllerKeepsItsRestrictions(t *testing.T) {
	for text, want := range map[string]bool{
		"/index.php user=admin:HASH": true,
		"/index.php allow=FR":        true,
		"/*.php allow=FR":            true,
		"/index.php allow=DE":        false,
		"/*.php status=404":          false,
		"/ user=admin:HASH":          false, // the request itself is asked for it
	} {
		table := httproute.NewTable(mustParse(t, text))
		request := table.Match("blog.test", "/a-post")
		d := table.MatchServed("blog.test", "/a-post", httproute.Served{Choice: httproute.FrontScript}, &request)
		if isRefused := d.Status != 0 || !d.Allows(netip.MustParseAddr("192.0.2.1"), "DE"); isRefused != want {
			t.Errorf("with the route %s, a post is refused: %t, want %t", text, isRefused, want)
		}
	}
}

func TestAllowOffOpensOnlyItsOwnPath(t *testing.T) {
	table := httproute.NewTable(mustParse(t, "/ allow=FR\n/report allow=off user=guest:HASH"))
	for path, want := range map[string]bool{"/report": true, "/report.sql": false} {
		d := table.Match("shop.test", path)
		if got := d.Allows(netip.MustParseAddr("192.0.2.1"), "DE"); got != want {
			t.Errorf("%s admits a client from Germany: %t, want %t", path, got, want)
		}
	}
}

func TestOpenedPath(t *testing.T) {
	const closed = "/ user=ann:HASH\n"
	for text, want := range map[string]string{
		"/a user=off":                                        "",
		"/ allow=FR\n/a allow=off":                           "/a",
		"/a to=blog user=ann:HASH\n/a/b user=off":            "/a/b",
		closed + "/a user=off":                               "/a",
		closed + "/a user=guest:HASH":                        "/a",
		closed + "/a user=ann:HASH except=FR":                "",
		closed + "/a user=off\n/a/b user=off":                "/a/b",
		closed + "/a user=off\n/a/b user=ann:HASH":           "",
		closed + "/a user=off\n/a/b user=ann:HASH except=FR": "/a",
		closed + "/a to=blog user=off":                       "/a",
		closed + "/a to=blog strip user=off":                 "",
		closed + "/a to=blog strip\n/a/b user=off":           "/b",
		closed + "/a to=blog rewrite=/uploads user=off":      "/uploads",
	} {
		d := httproute.NewTable(mustParse(t, text)).Match("blog.test", "/a/b/c")
		if got := d.Opened(); got != want {
			t.Errorf("%q opens %q, want %q", text, got, want)
		}
	}
}

func TestAdviceOnAStatusThatClosesItsDirectory(t *testing.T) {
	for text, want := range map[string]int{
		"/blog/index.php status=410":                     1,
		"=blog.test/blog/index.php status=404":           1,
		"/blog/index.php status=200":                     0,
		"/index.php status=410":                          0,
		"/blog/index.php status=410\n=/blog/ status=410": 0,
	} {
		if got := mustParse(t, text).ClosedDirectories(); len(got) != want {
			t.Errorf("%q gives %q, want %d sentences", text, got, want)
		}
	}
}
