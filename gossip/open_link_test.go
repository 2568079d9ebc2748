package gossip

import (
	"io"
	"testing"
	"time"
)

// TestLink: both ends of a link get what the other one writes, from the first byte on.
func TestLink(t *testing.T) {
	pops := realPOPs(t, "a", "b")
	here, err := pops[0].OpenLink(t.Context(), "b")
	if err != nil {
		t.Fatal(err)
	}
	there := <-pops[1].links
	for _, c := range []io.ReadWriteCloser{here, there} {
		defer c.Close()
		if _, err := io.WriteString(c, "hello"); err != nil {
			t.Fatal(err)
		}
	}
	_, _ = here.SetReadDeadline(time.Now().Add(10*time.Second)), there.SetReadDeadline(time.Now().Add(10*time.Second))
	for _, c := range []io.Reader{here, there} {
		got := make([]byte, 5)
		if _, err := io.ReadFull(c, got); err != nil || string(got) != "hello" {
			t.Errorf("%q, %v", got, err)
		}
	}
	if _, err := pops[0].OpenLink(t.Context(), "c"); err == nil {
		t.Error("a tunnel to a POP that is not there is no error")
	}
}
