package main

import (
	"bytes"
	"encoding/json"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/edgeproxy/edgeproxy/internal/testkit/needs"
)

const adviceMesh = `
services:
  shop: {http: true, mode: tcp, listen: ":8000", routes: {/api: {to: api}}}
  news: {http: true, mode: tcp, listen: ":8001", cache: true, routes: {/img: {to: img}}}
  img: {routed: true, early_hints: true}
  plain: {}
backends:
  shop-1: {app: shop, region: eu, addr: 192.0.2.1:80}
  shop-2: {app: shop, region: eu, addr: 192.0.2.2:80}
  api-1: {app: api, region: eu, addr: 192.0.2.3:80}
  news-1: {app: news, region: eu, addr: 192.0.2.4:80, weight: 90}
  news-2: {app: news, region: eu, addr: 192.0.2.5:80}
  img-1: {app: img, region: eu, addr: 192.0.2.6:80}
  plain-1: {app: plain, region: eu, addr: 192.0.2.7:80}
default_apps: [plain]
`

// The test makes each change by a command. It then applies the export of the result to another copy of the mesh.
// TestWarnsOfWhatWasNotMeant has the changes that need a running POP, or that a command refuses.
func TestAFileGetsTheAdviceOfACommand(t *testing.T) {
	needs.Slow(t, needs.Landing)
	for _, c := range []struct{ command, warnings, notes string }{
		{"backend set shop-1 --weight 2", "", ""},
		{"backend set shop-1 --weight 100", "the weights of the backends of app shop differ greatly.*", ""},
		{"backend add shop-3 --app shop --region eu --addr 192.0.2.9:80 --weight 50", "the weights of the backends of app shop .*", ""},
		{"backend set news-1 --weight 100", "", ""}, // the mistake is not new
		{"service set api --early-hints", "--early-hints has no effect on the requests from shop to api.*", ""},
		{"service set api --early-hints --cache", "", ""},
		{"service set news --cache=false", "--early-hints has no effect on the requests from news to img.*", ""},
		{"service set shop --affinity-key cookie:sid --affinity-ttl 0", "", "shop: .* cannot learn a key that the app assigns.*"},
		{"service set shop --affinity-key query:room --affinity-ttl 0", "", ""},
		{"service set plain --affinity-ttl 60", "", "--affinity-ttl has no effect at the default listener.* plain .*"},
		{"service set plain --affinity-key address", "", "--affinity-key has no effect at the default listener.* plain .*"},
		{"service set plain --http --mode tcp", "", "--http has no effect at the default listener, which relays TCP.*"},
		{"service set shop --fallback shpo", `shop: app shpo has no backends.*did you mean shop\?`, ""},
	} {
		t.Run(c.command, func(t *testing.T) {
			t.Chdir(t.TempDir())
			applyText(t, adviceMesh, "command.db")
			applyText(t, adviceMesh, "file.db")
			byCommand := adviceOf(t, c.command+" --db command.db")
			byFile := applyText(t, mustRun(t, "export --db command.db"), "file.db")
			if !slices.Equal(byCommand.Warnings, byFile.Warnings) || !slices.Equal(byCommand.Notes, byFile.Notes) {
				t.Errorf("the command says %q, and the file %q", byCommand, byFile)
			}
			matches := func(pattern string, lines []string) bool {
				return regexp.MustCompile("^" + pattern + "$").MatchString(strings.Join(lines, "\n"))
			}
			if !matches(c.warnings, byFile.Warnings) || !matches(c.notes, byFile.Notes) {
				t.Errorf("got %q, want %q and %q", byFile, c.warnings, c.notes)
			}
		})
	}
}

type givenAdvice struct{ Warnings, Notes []string }

func applyText(t *testing.T, text, db string) givenAdvice {
	t.Helper()
	if err := os.WriteFile("mesh.yaml", []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	return adviceOf(t, "apply mesh.yaml --db "+db)
}

func adviceOf(t *testing.T, command string) (advice givenAdvice) {
	t.Helper()
	if err := json.Unmarshal([]byte(mustRun(t, command+" --json")), &advice); err != nil {
		t.Fatal(err)
	}
	return advice
}

func mustRun(t *testing.T, command string) string {
	t.Helper()
	var stdout, stderr bytes.Buffer
	if code := run(strings.Fields(command), nil, &stdout, &stderr, nil); code != 0 {
		t.Fatalf("edgeproxy %s: exit code %d: %s", command, code, &stderr)
	}
	return stdout.String()
}
