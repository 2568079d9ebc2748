package checker

import (
	"io"
	"net"
	"strings"
	"testing"
	"testing/iotest"

	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/rs/zerolog"
)

func TestExpectedTextMayArriveInParts(t *testing.T) {
	filler := strings.Repeat(".", maxResponseBytes-len("PONG"))
	for response, want := range map[string]error{
		"+PONG\r\n":      nil,
		"pong":           ErrMismatch,
		"":               io.EOF,
		filler + "PONG":  nil,
		filler + ".PONG": ErrMismatch,
	} {
		r := iotest.DataErrReader(iotest.OneByteReader(strings.NewReader(response)))
		if got := readUntil(r, []byte("PONG")); got != want {
			t.Errorf("%.10q of %d bytes: %v, want %v", response, len(response), got, want)
		}
	}
}

func TestFrozenServerFailsACheckWithExpect(t *testing.T) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	check, _ := mesh.ParseCheck("tcp send=PING expect=PONG timeout=20ms")
	if New(Config{}, zerolog.Nop()).Check(t.Context(), Target{Addr: l.Addr().(*net.TCPAddr).AddrPort(), Check: check}) == nil {
		t.Error("the check passes")
	}
}
