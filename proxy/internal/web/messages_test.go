package web

import (
	"io"
	"slices"
	"testing"
)

// messageReader returns messages of these sizes, and records the sizes of the buffers that it gets.
type messageReader struct{ messages, buffers []int }

func (r *messageReader) Read(b []byte) (int, error) {
	if r.buffers = append(r.buffers, len(b)); len(r.messages) == 0 {
		return 0, io.EOF
	}
	n := min(len(b), r.messages[0])
	if r.messages[0] -= n; r.messages[0] == 0 {
		r.messages = r.messages[1:]
	}
	return n, nil
}

func TestStreamHoldsALargeBufferOnlyWhileItIsBusy(t *testing.T) {
	r := &messageReader{messages: []int{10, 16 << 10, 16 << 10, 5000}}
	want := []int{idleBufferSize, idleBufferSize, pieceSize, pieceSize, pieceSize, idleBufferSize}
	if err := copyMessages(io.Discard, r); err != nil || !slices.Equal(r.buffers, want) {
		t.Errorf("buffers %v, want %v: %v", r.buffers, want, err)
	}
}
