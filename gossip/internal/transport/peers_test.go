package transport

import (
	"testing"

	"github.com/edgeproxy/edgeproxy/gossip/identity"
	"github.com/rs/zerolog"
)

func TestDetachIgnoresAReplacedStream(t *testing.T) {
	a, b := New(Config{}, nil, zerolog.Nop()), identity.Peer{Node: "b"}
	replaced, current := &Conn{Peer: b}, &Conn{Peer: b}
	a.Attach(nil, replaced)
	a.Attach(nil, current)
	if a.Detach(replaced); a.directStream("b") == nil {
		t.Error("the end of the replaced stream has detached the current one")
	}
	if a.Detach(current); a.directStream("b") != nil {
		t.Error("the stream is attached after its end")
	}
}
