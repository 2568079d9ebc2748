package gossip

import (
	"errors"
	"sync/atomic"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/gossip/identity"
	"github.com/edgeproxy/edgeproxy/gossip/internal/framing"
)

func TestCallThatTimesOutAtThePeerIsNoRefusal(t *testing.T) {
	natBubble(t, 0, func(t *testing.T, l *detourLab, _ *atomic.Bool) {
		caller := l.pops["c"].mesh
		err := caller.Call(t.Context(), l.peer("d"), func(identity.Peer) ([]byte, error) {
			time.Sleep(caller.cfg.Handshake + time.Millisecond)
			return []byte("request"), nil
		})
		if _, isRefusal := errors.AsType[*framing.ByeError](err); err == nil || isRefusal {
			t.Errorf("%v, want a broken connection", err)
		}
	})
}
