package mux

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net"
	"sync"
	"time"

	"github.com/edgeproxy/edgeproxy/proxy/dialer"
)

// A connection starts with a request: the length of the backend's ID in 2 bytes, and the ID. The
// answer is one of these bytes. After answerFailed and answerTakenOver follows a text, also with
// its length in front.
const (
	answerConnected = iota
	answerFailed
	answerTakenOver // another process serves this POP now: open a new link to reach it
	answerFull      // only to a request whose ID follows dialer.SlotPrefix
)

const maxText = 1024 // bytes of an ID or an error message

const (
	maxFirst    = 64 << 10 // bytes that DialEarly sends with the request
	maxAttempts = 3        // links that one Dial tries
)

// errTakenOver means that the link takes no new connections.
var errTakenOver = errors.New("the other POP was upgraded or restarted, so this link accepts no more clients")

// refusedError is the answer of a peer that has not connected to the backend.
type refusedError string

func (e refusedError) Error() string { return string(e) }

// unansweredError means that early data may have reached the backend.
type unansweredError struct{ error }

func (unansweredError) MaybeDelivered() {}

// Dial connects to a backend through a peer. It returns when the backend has accepted the
// connection. The connection has the methods CloseWrite and SetLinger of a *net.TCPConn. If the
// link ends or is silent, or another process has taken over at the peer, Dial tries a new link.
func (t *Mux) Dial(ctx context.Context, peer, backend string) (net.Conn, error) {
	return t.DialEarly(ctx, peer, backend, dialer.Early{})
}

// DialEarly is Dial, but sends data without waiting for the peer's answer. early.First has at most 64 KB.
//
// If early.More has written and the peer does not answer, DialEarly waits a little beyond the deadline of ctx, or
// until early.AnswerBy. No context ends that wait, but the end of the link does. It then returns an error with the method MaybeDelivered().
func (t *Mux) DialEarly(ctx context.Context, peer, backend string, early dialer.Early) (net.Conn, error) {
	if len(early.First) > maxFirst {
		return nil, fmt.Errorf("the early data (the client's first bytes) has %d bytes, the limit is %d", len(early.First), maxFirst)
	}
	if t.memory.isFull() {
		return nil, errMemory
	}
	request := append(appendText(nil, backend), early.First...)
	for attempt := 1; ; attempt++ {
		l, err := t.awaitLink(ctx, peer)
		if err != nil {
			return nil, fmt.Errorf("cannot reach POP %s: %w", peer, err)
		}
		c, err := l.connect(ctx, request, early)
		if err == nil {
			t.opened.Add(1)
			t.bytesOut.Add(uint64(len(early.First)))
			return c, nil
		}
		if linkFailed := err == errTakenOver || err == errSilent || errors.Is(err, dialer.ErrLinkEnded); !linkFailed || attempt == maxAttempts {
			return nil, fmt.Errorf("cannot connect through POP %s: %w", peer, err)
		}
	}
}

// connect asks the peer to connect to a backend, and waits for the answer.
func (l *link) connect(ctx context.Context, request []byte, early dialer.Early) (*clientConn, error) {
	s, err := l.open(request)
	if err != nil {
		return nil, err
	}
	c := &clientConn{stream: s, chunked: true}
	stopEarlyData := c.startEarlyData(ctx, early.More)
	stopTimer := context.AfterFunc(ctx, func() { s.giveUp(ctx.Err(), early.AnswerBy) })
	err = readAnswer(s)
	expired := !stopTimer()
	stopEarlyData()

	l.mu.Lock()
	s.answered = true
	sentOnce := s.onlyOnce
	l.draining = l.draining || err == errTakenOver
	l.mu.Unlock()
	if err == nil && expired && !sentOnce {
		err = ctx.Err() // giveUp may have aborted the stream
	}
	if err == nil {
		return c, nil
	}
	s.close()
	if sentOnce && !isRefusal(err) {
		return nil, unansweredError{err}
	}
	return nil, err
}

// isRefusal reports whether the peer has answered that it has not connected, so that no data has reached the backend.
func isRefusal(err error) bool {
	_, failed := err.(refusedError)
	return failed || err == errTakenOver || err == dialer.ErrFull
}

// giveUp aborts a stream whose Dial has not returned. If it has early data, it first waits for an
// answer that may be on its way: the peer's timeout for the backend ends just after the caller's, and
// only its refusal lets the client go on to another backend. That wait lasts at least until answerBy.
func (s *stream) giveUp(why error, answerBy time.Time) {
	s.link.mu.Lock()
	defer s.link.mu.Unlock()
	switch {
	case s.answered:
	case s.onlyOnce && why == context.DeadlineExceeded:
		wait := max(s.link.activity.patience(), time.Until(answerBy))
		time.AfterFunc(wait, func() { s.giveUp(errSilent, answerBy) })
	default:
		s.abortLocked(why)
	}
}

// startEarlyData runs more, if it is not nil. stop returns when it has ended.
func (c *clientConn) startEarlyData(ctx context.Context, more func(context.Context, io.Writer)) (stop func()) {
	if more == nil {
		return func() {}
	}
	ctx, cancel := context.WithCancel(ctx)
	var running sync.WaitGroup
	running.Go(func() { more(ctx, earlyWriter{c}) })
	return func() { cancel(); running.Wait() }
}

// earlyWriter writes data that must not be repeated.
type earlyWriter struct{ conn *clientConn }

func (w earlyWriter) Write(b []byte) (int, error) {
	s := w.conn.stream
	s.link.mu.Lock()
	s.onlyOnce = s.onlyOnce || len(b) > 0 && !s.broken
	s.link.mu.Unlock()
	return w.conn.Write(b)
}

// appendText appends a text with its length in front. It cuts texts that are longer than maxText.
func appendText(b []byte, text string) []byte {
	text = text[:min(len(text), maxText)]
	return append(binary.BigEndian.AppendUint16(b, uint16(len(text))), text...)
}

func readText(r io.Reader) (string, error) {
	var size [2]byte
	if _, err := io.ReadFull(r, size[:]); err != nil {
		return "", err
	}
	n := binary.BigEndian.Uint16(size[:])
	if n > maxText {
		return "", fmt.Errorf("the other POP sent a backend ID or error message of %d bytes, the limit is 1024", n)
	}
	text := make([]byte, n)
	_, err := io.ReadFull(r, text)
	return string(text), err
}

// readAnswer reads the answer to a request. It returns nil if the peer has connected to the
// backend, and otherwise the peer's error.
func readAnswer(r io.Reader) error {
	var answer [1]byte
	if _, err := io.ReadFull(r, answer[:]); err != nil {
		return err
	}
	if answer[0] == answerConnected {
		return nil
	}
	if answer[0] == answerFull {
		return dialer.ErrFull
	}
	text, err := readText(r)
	if err != nil {
		return err
	}
	if answer[0] == answerTakenOver {
		return errTakenOver
	}
	return refusedError(text)
}

// pastDeadline is a deadline in the past. It ends all calls that wait.
var pastDeadline = time.Unix(1, 0)
