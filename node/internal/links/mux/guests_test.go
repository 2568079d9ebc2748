package mux

import (
	"bytes"
	"context"
	"errors"
	"io"
	"net"
	"syscall"
	"testing"

	"github.com/edgeproxy/edgeproxy/proxy/dialer"
)

func TestGuestGetsItsResponseAndThenTheErrorOfItsHost(t *testing.T) {
	t.Parallel()
	local, remote := pair(t, nil)
	response := bytes.Repeat([]byte("0123456789"), 20_000)
	remote.cfg.Host = func(_ context.Context, stream dialer.GuestStream) error {
		_, _ = stream.Write(response)
		return io.ErrUnexpectedEOF
	}
	got, err := io.ReadAll(dial(t, local, dialer.GuestID))
	if !bytes.Equal(got, response) || !errors.Is(err, syscall.ECONNRESET) {
		t.Errorf("got %d of %d bytes and %v, want all and a reset", len(got), len(response), err)
	}
}

func TestOnlyAnOrderlyCloseGivesAGuestUp(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		end       func(local *Mux, conn net.Conn)
		isGivenUp bool
	}{
		"close": {func(_ *Mux, conn net.Conn) { conn.Close() }, true},
		"reset": {func(_ *Mux, conn net.Conn) { _ = conn.(dialer.Conn).SetLinger(0); conn.Close() }, false},
		"half-close, and the end of the link": {func(local *Mux, conn net.Conn) {
			_ = conn.(dialer.Conn).CloseWrite()
			local.allLinks()[0].end(dialer.ErrLinkEnded)
		}, false},
	} {
		local, remote := pair(t, nil)
		streams, isGivenUp := make(chan guestStream, 1), false
		remote.cfg.Host = func(client context.Context, stream dialer.GuestStream) error {
			s := stream.(guestStream)
			<-client.Done()
			s.conn.link.mu.Lock()
			defer s.conn.link.mu.Unlock()
			_ = s.conn.out.waitLocked(func() bool { return false }) // until the stream breaks
			streams <- s
			return nil
		}
		c.end(local, dial(t, local, dialer.GuestID))
		select {
		case <-(<-streams).GivenUp():
			isGivenUp = true
		default:
		}
		if isGivenUp != c.isGivenUp {
			t.Errorf("%s: given up: %v", name, isGivenUp)
		}
	}
}
