package main

import (
	"os"
	"reflect"
	"regexp"
	"strings"
	"testing"

	"github.com/edgeproxy/edgeproxy/api"
	"github.com/edgeproxy/edgeproxy/internal/testkit"
)

// apiExample matches a curl command with its method, path and body, and the response below it.
var apiExample = regexp.MustCompile("(?m)^\\$ curl -s (?:-H \"\\$AUTH\" )?-X (\\w+) localhost:8180(\\S+)(?: -d '(.*)')?\n([^$`]+)")

// The examples run in order. The values of status depend on the machine, so only its keys and their types count.
func TestAPIExamplesAreReal(t *testing.T) {
	p := startPOP(t)
	page, err := os.ReadFile("../../docs/reference/api.md")
	examples := apiExample.FindAllStringSubmatch(strings.ReplaceAll(string(page), "127.0.0.1:9000", testkit.FreeAddress(t)), -1)
	if len(examples) != 3 {
		t.Fatalf("%d examples, want 3: %v", len(examples), err)
	}
	for _, x := range examples {
		_, response := p.ask(t, x[1], x[2], x[3])
		if x[2] == "/api/v1/status" {
			isOf(t, "the example of status", x[4], api.Status{})
			isOf(t, "status", response, api.Status{})
		} else if !reflect.DeepEqual(generic(t, response), generic(t, x[4])) {
			t.Errorf("%sA POP responds with\n%s", x[0], response)
		}
	}
}

func TestNullChangesNothing(t *testing.T) {
	p := startPOP(t)
	ask := func(method, path, body string) string {
		resp, text := p.ask(t, method, "/api/v1/"+path, body)
		if resp.StatusCode >= 300 {
			t.Fatalf("%s %s %s: %s", method, path, body, text)
		}
		return text
	}
	ask("PATCH", "services/shop", `{"hard_limit":9}`)
	ask("POST", "backends", `{"id":"a","app":"shop","region":"eu","addr":"192.0.2.1:80"}`)
	ask("PATCH", "services/shop", `{"hard_limit":null}`)
	if got := ask("GET", "backends/a", ""); !strings.Contains(got, `"hard_limit":9`) {
		t.Errorf("the backend lacks the limit of its service: %s", got)
	}
}
