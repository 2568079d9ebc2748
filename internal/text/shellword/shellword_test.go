package shellword

import (
	"os/exec"
	"testing"
)

// TestQuote has a shell read what Quote returns.
func TestQuote(t *testing.T) {
	for _, text := range []string{"", "us-1", "são paulo", "o'hara", "a; echo b", "$(echo c)", "`echo d`", "two\nlines", "back\\slash", "*", "~", "!!"} {
		got, err := exec.Command("sh", "-c", "printf %s "+Quote(text)).Output()
		if err != nil || string(got) != text {
			t.Errorf("%q: the shell reads %q from %s, %v", text, got, Quote(text), err)
		}
	}
	if got := Quote("/etc/edgeproxy/us-1.yaml"); got != "/etc/edgeproxy/us-1.yaml" {
		t.Errorf("a plain path becomes %s", got)
	}
}
