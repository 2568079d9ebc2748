package human_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/edgeproxy/edgeproxy/internal/human"
)

func TestReadSecretOfAFile(t *testing.T) {
	for name, c := range map[string]struct{ text, want string }{
		"ASCII stays":         {`"a-b_c'=`, `"a-b_c'=`},
		"letters stay":        {"https://example.com/größe", "https://example.com/größe"},
		"Notepad":             {"\ufeffa-b\r\n", "a-b"},
		"PowerShell":          {"\xff\xfea\x00-\x00b\x00\r\x00\n\x00", "a-b"},
		"big-endian UTF-16":   {"\xfe\xff\x00a\x00-\x00b", "a-b"},
		"no-break space":      {"a-b\u00a0", "a-b"},
		"Latin-1 after a BOM": {"\ufeffa\xe9", "a\ufffd"},
		"two lines stay":      {"a\nb", "a\nb"},
	} {
		if got, err := human.ReadSecret(c.text); got != c.want || err != nil {
			t.Errorf("%s: got %q, %v; want %q", name, got, err, c.want)
		}
	}
}

func TestReadSecretNamesTheCharacterOfAnEditor(t *testing.T) {
	for _, r := range "\u2010\u2011–—\u2212„“”’«\u00ad\u200b\ufeff" {
		_, err := human.ReadSecret("s3cret" + string(r) + "s3cret")
		if err == nil || !strings.Contains(err.Error(), fmt.Sprintf("%U", r)) || strings.Contains(err.Error(), "s3cret") {
			t.Errorf("%U: %v", r, err)
		}
	}
}
