package human

import (
	"os/exec"
	"testing"
)

// TestQuote has a shell read what ShellQuote returns.
func TestQuote(t *testing.T) {
	for _, text := range []string{"", "us-1", "são paulo", "o'hara", "a; echo b", "$(echo c)", "`echo d`", "two\nlines", "back\\slash", "*", "~", "!!"} {
		got, err := exec.Command("sh", "-c", "printf %s "+ShellQuote(text)).Output()
		if err != nil || string(got) != text {
			t.Errorf("%q: the shell reads %q from %s, %v", text, got, ShellQuote(text), err)
		}
	}
	if got := ShellQuote("/etc/edgeproxy/us-1.yaml"); got != "/etc/edgeproxy/us-1.yaml" {
		t.Errorf("a plain path becomes %s", got)
	}
}
