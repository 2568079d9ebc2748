package upgrade_test

import (
	"encoding/json"
	"testing"

	"github.com/edgeproxy/edgeproxy/node/internal/upgrade"
)

// TestAddr: a new process listens where the old one did, as long as the setting is the same. Both use
// the JSON of released versions.
func TestAddr(t *testing.T) {
	const released = `{"addrs":{"api_addr":{"asked":"127.0.0.1:0","held":"127.0.0.1:9901"},"dns_addr":{"asked":"","held":""},"listen_addr":{"asked":":8080","held":"[::]:41234"}},"kept":true,"services":["[::]:5432"]}`
	var s upgrade.State
	if err := json.Unmarshal([]byte(released), &s); err != nil {
		t.Fatal(err)
	}
	for _, c := range []struct{ setting, configured, want string }{
		{"listen_addr", ":8080", "[::]:41234"}, // the port was in use
		{"listen_addr", ":8081", ":8081"},
		{"api_addr", "127.0.0.1:0", "127.0.0.1:9901"},
		{"api_addr", "localhost:9901", "127.0.0.1:9901"}, // the same address in other words
		{"dns_addr", "", ""},
		{"sync_addr", ":7000", ":7000"}, // the old process has no such address
	} {
		if got := s.Addr(c.setting, c.configured); got != c.want {
			t.Errorf("%s %q: listens on %q, want %q", c.setting, c.configured, got, c.want)
		}
	}
	if written, err := json.Marshal(s); err != nil || string(written) != released {
		t.Errorf("written for the next process: %s, %v; want %s", written, err, released)
	}
}
