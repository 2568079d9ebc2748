package httproute_test

import (
	"strings"
	"testing"

	"github.com/edgeproxy/edgeproxy/mesh/httproute"
)

func TestSettingsOfALimit(t *testing.T) {
	for given, want := range map[string]string{
		"rate_limit=10/60s ban=900s methods=put,post": "rate_limit=10/1m methods=POST methods=PUT ban=15m",
		"rate_limit=10r/m ban=1d":                     "rate_limit=10/1m ban=24h",
		`rate_limit="5 / Hour" ban=1h30m`:             "rate_limit=5/1h ban=90m",
		"rate_limit=off":                              "rate_limit=off",
		"rate_limit=10":                               "not a rate",
		"rate_limit=0/1s":                             "not a rate",
		"rate_limit=1/1500ms":                         "not a rate",
		"rate_limit=1/999999d":                        "not a rate",
		"rate_limit=1/1s ban=25h":                     "1s to 24h",
		"rate_limit=1/1s methods=PSOT":                "not a method",
		"ban=1h":                                      "needs rate_limit",
	} {
		list, err := httproute.Parse("/a " + given)
		if err == nil && list[0].Words() != want || err != nil && !strings.Contains(err.Error(), want) {
			t.Errorf("%s: %v, %v; want %s", given, list, err, want)
		}
	}
}

func TestLimitsOfAPath(t *testing.T) {
	list, err := httproute.Parse("/ rate_limit=100/1s\n/login rate_limit=10/1m methods=POST\n=/reset rate_limit=1/1m\n/feed rate_limit=999/1s\n/static rate_limit=off")
	if err != nil {
		t.Fatal(err)
	}
	for path, want := range map[string]string{
		"/x": "/", "/login/a": "/ /login", "/login.json": "/ /login", "/reset/": "/ =/reset", "/feed.php": "/", "/static/a": "", "/static.php": "/", "/LOGIN": "400", "//login": "400",
	} {
		d := httproute.NewTable(list).Match("example.com", path)
		var got []string
		for _, limit := range d.Limits {
			got = append(got, limit.Route)
		}
		if d.Ambiguous {
			got = []string{"400"}
		}
		if strings.Join(got, " ") != want {
			t.Errorf("%s: %q, want %q", path, got, want)
		}
	}
}
