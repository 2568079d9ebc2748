package mockbackend

import (
	"net/netip"
	"strings"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/internal/testkit"
)

// TestCall checks the connections and the errors of Call.
func TestCall(t *testing.T) {
	b := newTCP(t)
	addr, _ := serve(t, b)
	var out strings.Builder
	if err := (Call{Addr: addr, N: 5, Timeout: time.Minute}).Do(t.Context(), &out); err != nil {
		t.Error(err)
	}
	if n := strings.Count(out.String(), "Backend: eu-node-1 | Region: eu | Your IP: "); n != 5 || b.Accepted() != 5 || b.Requests() != 5 {
		t.Errorf("%d greetings, %d connections, %d lines, want 5 of each", n, b.Accepted(), b.Requests())
	}
	// A backend takes the header for a line, and its answer is then not the one to ours.
	if err := (Call{Addr: addr, From: netip.MustParsePrefix("2001:db8::7/128"), N: 1, Timeout: time.Minute}).Do(t.Context(), &out); err == nil || !strings.Contains(err.Error(), "PROXY TCP6 2001:db8::7 ") {
		t.Errorf("error %v, want the header named", err)
	}
	if err := (Call{Addr: testkit.FreeAddress(t), N: 1, Timeout: time.Minute}).Do(t.Context(), &out); err == nil {
		t.Error("a call to nobody went well")
	}
}
