package human_test

import (
	"testing"

	"github.com/edgeproxy/edgeproxy/internal/human"
)

func TestSecret(t *testing.T) {
	for name, c := range map[string]struct{ text, want string }{
		"ASCII stays":       {`"a-b_c'=`, `"a-b_c'=`},
		"Notepad":           {"\ufeffa-b\r\n", "a-b"},
		"PowerShell":        {"\xff\xfea\x00-\x00b\x00\r\x00\n\x00", "a-b"},
		"big-endian UTF-16": {"\xfe\xff\x00a\x20\x13\x00b", "a-b"},
		"dashes":            {"a\u2010b\u2011c\u2014d\u2212e", "a-b-c-d-e"},
		"quotes":            {"„a-b“\u00a0", "a-b"},
		"invisible":         {"a\u00ad-\u200bb", "a-b"},
		"two lines stay":    {"a\nb", "a\nb"},
	} {
		if got := human.CleanSecret(c.text); got != c.want {
			t.Errorf("%s: got %q, want %q", name, got, c.want)
		}
	}
}
