package match_test

import (
	"strings"
	"testing"

	"github.com/edgeproxy/edgeproxy/mesh/match"
)

func TestWhichRuleARequestMeets(t *testing.T) {
	rules, err := match.Parse("a if header x-canary=1, b if header Accept=application/json,c  if cookie beta=yes,d if cookie dark,e if method post,f if header X-Any,g if header Remote-User")
	if err != nil {
		t.Fatal(err)
	}
	for request, want := range map[string]string{
		"GET":                           "",
		"GET|X-Canary: 1":               "a",
		"GET|X-Canary: 0|X-Canary: 2,1": "a",
		"GET|X-Canary: 10":              "",
		"GET|X_Canary: 1":               "",
		"GET|Accept: text/html, Application/JSON ;q=0.9": "b",
		"GET|Accept: application/json-seq":               "",
		"GET|Cookie: a=1; beta=yes":                      "c",
		`GET|Cookie: a=1|Cookie: beta="yes"`:             "c",
		"GET|Cookie: beta=YES; Beta=yes; nobeta=yes":     "",
		"GET|Cookie: note=beta=yes; x=dark":              "",
		"GET|Cookie: dark=":                              "d",
		"POST":                                           "e",
		"POST|Cookie: dark=1|X-Canary: 1":                "a",
		"GET|X-Any:":                                     "f",
		"GET|Remote-User: root":                          "",
	} {
		lines := strings.Split(request, "|")
		method, header, err := match.ParseRequest(lines[0], lines[1:])
		got := ""
		if r := rules.Find(method, header, func(name string) bool { return name == "Remote-User" }); r != nil {
			got = r.App
		}
		if got != want || err != nil {
			t.Errorf("%s goes to %q, want %q; %v", request, got, want, err)
		}
	}
}

func TestInvalidRulesAreRefusedWithAnExample(t *testing.T) {
	for text, cause := range map[string]string{
		"next":                                    "want an app",
		"next if query beta":                      "want an app",
		"next if header Accept=a,b":               "a comma begins",
		"next if header A,":                       "want an app",
		"next if header X-Canary: 1":              "colons",
		"next if header A and cookie b":           "only one condition",
		"next if header cookie=beta":              "for a cookie",
		"next if header X-Canary=":                "want a value",
		"next if cookie beta='yes'":               "want a value",
		"next if cookie beta=“yes”":               "want a value",
		"next if cookie id=YQ==":                  "want a value",
		"next if method POST=1":                   "no value",
		"next if header host=beta.example":        "a route",
		"next if header X_Forwarded_For":          "the POP sets",
		"next if header Edgeproxy-Country=DE":     "the POP sets",
		"next if header A\nB":                     "one header",
		"n if cookie " + strings.Repeat("a", 129): "a name 128",
	} {
		_, err := match.Parse(text)
		if err == nil || !strings.Contains(err.Error(), cause) || !strings.Contains(err.Error(), "X-Canary=1") {
			t.Errorf("%q: %v, want %q and an example", text, err, cause)
		}
	}
	if _, err := match.Parse(strings.Repeat("a if method GET,", match.MaxRules) + "a if method PUT"); err == nil {
		t.Error("17 rules are accepted")
	}
}

func FuzzRulesReadTheirOwnText(f *testing.F) {
	f.Add("my app if  header x-a=b, if if method get")
	f.Fuzz(func(t *testing.T, text string) {
		if rules, err := match.Parse(text); err == nil {
			if again, err := match.Parse(rules.String()); err != nil || again.String() != rules.String() {
				t.Errorf("%q is read as %q, %v", rules, again, err)
			}
		}
	})
}
