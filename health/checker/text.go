package checker

import (
	"bytes"
	"context"
	"errors"
	"io"
	"os"
)

// maxResponseBytes is how much a TCP check reads to find its expected text.
const maxResponseBytes = 16 << 10

// checkText makes a TCP check with send or expect. Its errors never quote the response, which may repeat a password.
func (c *Checker) checkText(ctx context.Context, t Target) error {
	conn, err := c.connect(ctx, t) // it is closed when the check ends
	if err != nil {
		return err
	}
	deadline, _ := ctx.Deadline()
	_ = conn.SetDeadline(deadline) // if it fails, so does the next call
	if t.Check.Send != "" {
		if _, err := io.WriteString(conn, t.Check.Send); err != nil {
			return err
		}
	}
	if err = readUntil(conn, []byte(t.Check.Expect)); errors.Is(err, os.ErrDeadlineExceeded) {
		<-ctx.Done() // the caller recognizes a timeout by it
	}
	return err
}

// readUntil returns nil as soon as it has read text. It returns the reader's error only if there was no response at all.
func readUntil(r io.Reader, text []byte) (err error) {
	response, size := make([]byte, maxResponseBytes), 0
	for !bytes.Contains(response[:size], text) {
		switch {
		case err != nil && size == 0:
			return err
		case err != nil || size == len(response):
			return ErrMismatch
		}
		var n int
		n, err = r.Read(response[size:])
		size += n
	}
	return nil
}
