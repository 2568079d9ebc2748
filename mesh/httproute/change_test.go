package httproute_test

import (
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"

	"github.com/edgeproxy/edgeproxy/mesh/httproute"
)

func TestChanges(t *testing.T) {
	const before = `/ allow=DE user=a:HASH to=api strip request_header="X-Key: k"`
	for change, want := range map[string]string{
		`{"/":{"allow":["br, 203.0.113.9/24"]}}`:             `/ allow=203.0.113.0/24 allow=BR user=a:HASH to=api strip request_header="X-Key: k"`,
		`{"/":{"user":["b:HASH","-a"],"allow":""}}`:          `/ user=b:HASH to=api strip request_header="X-Key: k"`,
		`{"/":{"status":404,"request-header":"x-key:"}}`:     `/ allow=DE user=a:HASH status=404`,
		`{"/":{"to":false,"request_header":["-x-key"]}}`:     `/ allow=DE user=a:HASH to=off request_header=-X-Key`,
		`{"/":null,"WWW.Example.com./é/":{"max_body":"1m"}}`: `www.example.com/%C3%A9 max_body=1M`,
		`{"/":null,"/a/":{"exact":true,"status":"200"}}`:     `=/a/ status=200`,
	} {
		var m httproute.Map
		if err := json.Unmarshal([]byte(strings.ReplaceAll(change, "HASH", hash)), &m); err != nil {
			t.Fatal(err)
		}
		if got, err := mustParse(t, before).Change(m); err != nil || strings.ReplaceAll(got.String(), hash, "HASH") != want {
			t.Errorf("%s: %s, %v", change, got, err)
		}
	}
}

func TestValuesOfOneHeaderChangeAndMergeTogether(t *testing.T) {
	before := mustParse(t, "/ response_header=+Link:old response_header=Link:older response_header=X:1")
	for given, want := range map[string]string{
		"link:b Link:a Link:a": "Link: b|Link: a|X: 1", "+link:b +Link:a": "+Link: b|+Link: a|X: 1", "-Link +Link:a": "+Link: a|-Link|X: 1",
		"Link:a -Link": "-Link|X: 1", "Link:off Link:a": "Link: a|X: 1", "link:": "X: 1", "+Link:": "X: 1",
	} {
		list, err := before.Change(httproute.Map{"/": {"response_header": strings.Fields(given)}})
		if err != nil || strings.Join(list[0].Settings["response_header"], "|") != want {
			t.Errorf("%s: %s, %v", given, list, err)
		}
		items, _ := httproute.Split(list.String())
		if text, notes := httproute.Join(slices.Collect(maps.Keys(items)), items); text != list.String() || notes != nil || len(items) > 2 {
			t.Errorf("%s: the items %v give %s, %q", given, items, text, notes)
		}
	}
}

func TestEmptyRestrictionInAFileIsRefused(t *testing.T) {
	for _, values := range []map[string]any{{"to": "a", "allow": nil}, {"to": "a", "allow": []any{}}, {"to": "a", "user": ""}} {
		if list, err := httproute.FromMap(httproute.Map{"/": values}); err == nil {
			t.Errorf("%v gives %s", values, list)
		}
	}
}

func TestMistakesAreRefusedWithoutQuotingSecrets(t *testing.T) {
	var many strings.Builder
	for i := range httproute.MaxRoutes + 1 {
		fmt.Fprintf(&many, "/%d status=404\n", i)
	}
	for text, want := range map[string]string{
		"api to=a": "want /PATH", "https://h/ to=a": "not a valid path", "/a/* to=a": "no pattern", "/a/../b to=a": "different ways",
		"/a%2Fb to=a": "different ways", "/a": "no setting", "/a to=a\n/a/ status=404": "twice", "/a to=a\n/A/b to=a": "only by case",
		"/ later=SECRET": "upgrade the POP", "/ allow": "no value", "/ allow=": "no value", "/ allow=,": "empty", "/ allow=office": "invalid",
		"/ to=a status=404": "only one of", "/ strip": "needs to", "/ to=a to=b": "only one value", "/ status=301": "redirect",
		"/ redirect=//h": "not a URL", "/ redirect=https://h$request_uri": "placeholders", "/ max_body=0": "not a size",
		"/ user=a:SECRET": "bcrypt", "/ user=a": "bcrypt", "/ request_header=X-Key": "Name: value", `/ request_header="X: SECRET\r\nY: 1"`: "line break",
		"/ request_header=X-Key: SECRET": "unknown", "/ request_header=X:{SECRET}": "placeholder", "/ request_header=-Host": "needs a host name",
		"/ response_header=content-length:1": "belongs to the connection", `/ status=200 text="SECRET`: "no end",
		"/ request_header=+X:SECRET": "forged", "/ response_header=+-X": "Name: value", "/ response_header=+": "Name: value", "/ response_header=+Te:a": "connection",
		"/ status=200 text=" + strings.Repeat("x", 1025): "1024", many.String(): "at most 200",
	} {
		if _, err := httproute.Parse(text); err == nil || !strings.Contains(err.Error(), want) || strings.Contains(err.Error(), "SECRET") {
			t.Errorf("%.60q: %v, want %q", text, err, want)
		}
	}
}

func TestRoutesForPeopleHaveNoSecretsAndAreNoRoutes(t *testing.T) {
	for _, text := range []string{"/ user=a:HASH", "/ request_header=X-Key:SECRET"} {
		shown := httproute.ForPeople(mustParse(t, text).Map())
		if _, err := httproute.FromMap(shown.Map()); err == nil || strings.ContainsAny(shown.String(), ":$") {
			t.Errorf("%q is shown as %q: %v", text, shown, err)
		}
	}
}

// FuzzParse: valid routes are the same after each of their two forms, and can be matched.
func FuzzParse(f *testing.F) {
	f.Add("/api to=api strip\r\n\n=a.example/é/ status=200 text=\"a \\\"b\\\"\" allow=de\n/ user=a:"+hash+" response_header=-Server max_body=1.5kb", "/api/x")
	f.Fuzz(func(t *testing.T, text, path string) {
		list, err := httproute.Parse(text)
		if err != nil {
			return
		}
		var m httproute.Map
		data, _ := json.Marshal(list.Map())
		if err := json.Unmarshal(data, &m); err != nil {
			t.Fatal(err)
		}
		fromJSON, jsonErr := httproute.FromMap(m)
		fromText, textErr := httproute.Parse(list.String())
		if fromJSON.String() != list.String() || fromText.String() != list.String() {
			t.Errorf("%q became %q (%v) and %q (%v)", list, fromJSON, jsonErr, fromText, textErr)
		}
		d := httproute.NewTable(list).Match("a.example", "/"+path)
		if to := d.Location(""); d.Redirect != "" && !d.Ambiguous && (strings.ContainsAny(to, "\r\n") || strings.HasPrefix(to, "//")) {
			t.Errorf("redirect to %q", to)
		}
	})
}
