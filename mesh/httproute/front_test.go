package httproute_test

import (
	"net/netip"
	"strings"
	"testing"

	"github.com/edgeproxy/edgeproxy/mesh/httproute"
)

func TestFrontControllerKeepsItsOwnRestrictions(t *testing.T) {
	user := func(name, password string) string { return " user=" + name + ":$2b$04$" + strings.Repeat(password, 53) }
	const front = " to=shop if_missing=/office/index.php"
	ann, bob := user("ann", "a"), user("bob", "b")
	for _, c := range []struct {
		name, routes, path string
		runs               bool
	}{
		{"no restriction", "/office" + front, "/office/x", true},
		{"the same login", "/office" + front + ann + " except=192.0.2.0/24", "/office/x", true},
		{"fewer users", "/office" + front + ann + bob + "\n/office/pay" + ann, "/office/pay/x", true},
		{"a closed extension", "/office" + front + "\n/*.php status=404", "/office/x", true},
		{"an opened script", "/ allow=192.0.2.0/24\n/office allow=off" + front, "/office/x", true},
		{"an allowed client", "/shop" + front + "\n/office allow=203.0.113.0/24", "/shop/x", true},
		{"the folder's allow", "/shop" + front + "\n/office allow=192.0.2.0/24", "/shop/x", false},
		{"the folder's login", "/shop" + front + "\n/office" + ann, "/shop/x", false},
		{"the folder's status", "/shop" + front + "\n/office status=404", "/shop/x", false},
		{"the folder in another spelling", "/shop" + front + "\n/Office status=404", "/shop/x", false},
		{"the script's login", "/office" + front + "\n/office/index.php" + ann, "/office/x", false},
		{"the extension's allow", "/office" + front + "\n/*.php allow=192.0.2.0/24", "/office/x", false},
		{"an allow that is off below", "/office allow=192.0.2.0/24" + front + "\n/office/img allow=off", "/office/img/x", false},
		{"a login that is off below", "/office" + front + ann + "\n/office/img user=off", "/office/img/x", false},
		{"another user", "/office" + front + ann + "\n/office/pay" + bob, "/office/pay/x", false},
		{"another password", "/shop" + front + user("ann", "x") + "\n/office" + ann, "/shop/x", false},
		{"another exception", "/shop" + front + ann + " except=192.0.2.0/24\n/office" + ann, "/shop/x", false},
		{"another group", "/shop forward_auth=sso/auth" + front + "\n/office forward_auth=sso/auth?allowed_groups=a", "/shop/x", false},
		{"a stripped prefix", "/a strip=on" + front + "\n/a/office" + ann, "/a/x", false},
	} {
		table := httproute.NewTable(mustParse(t, c.routes))
		request := table.Match("", c.path)
		script := table.MatchServed("", c.path, httproute.Served{Choice: httproute.RouteScript}, &request)
		if runs := script.Status == 0 && script.Allows(netip.MustParseAddr("203.0.113.1"), ""); runs != c.runs {
			t.Errorf("%s: the script runs: %t, want %t", c.name, runs, c.runs)
		}
	}
}
