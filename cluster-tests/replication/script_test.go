package replication

import (
	"fmt"
	"strings"
	"testing"

	"github.com/edgeproxy/edgeproxy/cluster-tests/internal/harness"
)

func TestParseScript(t *testing.T) {
	for text, want := range map[string]string{
		"start 3 # three\n\n  cut sa  from us\t\n": "[start 3] [cut sa from us]",
		"sql sa 'UPDATE t SET a=''x'' # no'":       "[sql sa UPDATE t SET a='x' # no]",
		"# nothing":                                "",
		"write sa '' x":                            "[write sa  x]",
		"one'two three'":                           "[onetwo three]",
	} {
		steps, err := harness.ParseScript(text)
		var got []string
		for _, s := range steps {
			got = append(got, fmt.Sprint(s.Words))
		}
		if g := strings.Join(got, " "); err != nil || g != want {
			t.Errorf("%q: %s, %v, want %s", text, g, err, want)
		}
	}
	if _, err := harness.ParseScript("ok\nsql sa 'UPDATE"); err == nil || !strings.HasPrefix(err.Error(), "line 2: a quote is not closed") {
		t.Errorf("an open quote: %v", err)
	}
}

// FuzzParseScript checks that a parsed step is the same after it is written and parsed again.
func FuzzParseScript(f *testing.F) {
	f.Add("start 3\ncut sa 'from us' # so\n")
	f.Fuzz(func(t *testing.T, text string) {
		steps, err := harness.ParseScript(text)
		if err != nil {
			return
		}
		for _, s := range steps {
			again, err := harness.ParseScript(s.String())
			if strings.ContainsAny(s.String(), "\n") {
				continue // a line break in quotes
			}
			if err != nil || len(again) != 1 || fmt.Sprintf("%q", again[0].Words) != fmt.Sprintf("%q", s.Words) {
				t.Fatalf("%q became %q, read again %q, %v", text, s.String(), again, err)
			}
		}
	})
}
