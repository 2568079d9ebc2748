package web

import (
	"io"
	"testing"
	"testing/synctest"

	"github.com/edgeproxy/edgeproxy/proxy/internal/spool"
)

// The client of a repeated call waits for the response to the message that the POP holds.
func TestRepeatedCallDoesNotWaitForItsClient(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		client, _ := io.Pipe()
		b := &body{x: &inbound{}, from: client, held: spool.NewStore("", spool.DefaultLimits, nil).NewMemoryBuffer(maxReplayed)}
		b.held.Append([]byte("message"))
		again, _ := b.open()
		done := make(chan error, 1)
		go func() { done <- spool.Await(again) }()
		synctest.Wait()
		if len(done) == 0 || <-done != nil {
			t.Fatal("Await has not returned nil")
		}
	})
}

// endedBody notes the size of the buffer in which its reader waits.
type endedBody struct{ buffer int }

func (b *endedBody) Read(p []byte) (int, error) {
	b.buffer = len(p)
	return 0, io.EOF
}

func TestIdleStreamsHoldNoBuffer(t *testing.T) {
	var x exchange
	var response, request endedBody
	x.trace.isStream = true
	_, _, err := x.readPiece(&response, -1, false)
	copyErr := spool.CopyStream(io.Discard, &request)
	if response.buffer+request.buffer != 0 || err != io.EOF || copyErr != nil {
		t.Errorf("the response waits with %d bytes (%v), the request with %d (%v)", response.buffer, err, request.buffer, copyErr)
	}
}
