package admin

import (
	"encoding/json"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/edgeproxy/edgeproxy/api"
)

func TestUnknownFieldSuggestsNearOnes(t *testing.T) {
	for name, want := range map[string]string{
		"hard": "hard_limit", "idle_timeout": "idle_timeout_secs", "idle-timeout": "idle_timeout_secs", "hardLimit": "hard_limit",
		"lisen": "listen", "limit": "soft_limit or hard_limit", "connections": "max_connections or end_connections", "colour": "", "": "",
	} {
		if want != "" {
			want = "; did you mean " + want + "?"
		}
		rec := serveRequest(t, nil, "PATCH", "/api/v1/services/shop", `{"`+name+`":1}`)
		if !strings.Contains(rec.Body.String(), `"unknown field`+want+`"`) {
			t.Errorf("%s: %s, want %q", name, rec.Body, want)
		}
	}
}

// patchOf returns the decoded patch as JSON, or the error.
func patchOf(body string) string {
	r := httptest.NewRequest("PATCH", "/", strings.NewReader(body))
	patch, err := decodePatch[api.ServicePatch](httptest.NewRecorder(), r)
	if err != nil {
		return err.Error()
	}
	text, _ := json.Marshal(patch)
	return string(text)
}

func TestListsAreArraysOrText(t *testing.T) {
	for _, name := range []string{"listen", "sni", "add_sni", "remove_sni", "alpn", "maintenance_except", "end_connections"} {
		for value, want := range map[string]string{`["a","b"]`: `:"a,b"}`, `"a,b"`: `:"a,b"}`, `[]`: `:""}`, `null`: `{}`, `[80]`: "want a string"} {
			if got := patchOf(`{"` + name + `":` + value + `}`); !strings.HasSuffix(got, want) {
				t.Errorf("%s %s: %s, want %s", name, value, got, want)
			}
		}
	}
}
