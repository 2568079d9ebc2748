package poptags

import (
	"strings"
	"testing"
)

// TestPublicAddrs: what another POP says of itself may be anything.
func TestPublicAddrs(t *testing.T) {
	for tag, want := range map[string]string{
		"203.0.113.1,2001:db8::1":             "203.0.113.1,2001:db8::1",
		"":                                    "",
		"nonsense,,203.0.113.1":               "203.0.113.1",
		"203.0.113.1,203.0.113.2":             "203.0.113.1",
		"::ffff:203.0.113.1":                  "203.0.113.1",
		"127.0.0.1,0.0.0.0,224.0.0.1,fe80::1": "",
		"fe80::1%eth0,2001:db8::1%eth0":       "",
	} {
		if got := FormatAddrs(PublicAddrs(map[string]string{Public: tag})); got != want {
			t.Errorf("%q: %q, want %q", tag, got, want)
		}
	}
}

func TestStuckHeartbeatsNeverMakeTagsTooLong(t *testing.T) {
	for used, fits := range map[int]bool{MaxSize - 30: true, MaxSize - 10: false} {
		tags := map[string]string{"x": strings.Repeat("x", used)}
		AddHeartbeatsStuck(tags)
		if Size(tags) > MaxSize || (tags[HeartbeatsStuck] != "") != fits {
			t.Errorf("beside a value of %d bytes: %d bytes, and the tag is %q", used, Size(tags), tags[HeartbeatsStuck])
		}
	}
}
