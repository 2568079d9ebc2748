package php

import (
	"bufio"
	"context"
	"fmt"
	"net/http"
)

// maxShortBody is the length of a body that fits into the buffer of php-fpm's socket.
const maxShortBody = 64 << 10

var errNoBody = fmt.Errorf("the client has left before it sent the body: %w", context.Canceled)

// upload is the body of a request.
type upload struct {
	body       *bufio.Reader
	isHeldBack bool // until it is asked for
}

// newUpload returns nil if the request has no body.
func newUpload(r *http.Request) *upload {
	if r.ContentLength == 0 {
		return nil
	}
	return &upload{bufio.NewReaderSize(r.Body, 1), r.Header["Expect"] != nil}
}

func (u *upload) Read(p []byte) (int, error) { return u.body.Read(p) }

// await asks for a body that is held back, and waits for its first byte. A POP that has sent that of a buffered body
// also sends the rest.
func (u *upload) await() error {
	if !u.isHeldBack {
		return nil
	}
	if _, err := u.body.Peek(1); err != nil { // net/http sends 100 Continue
		return errNoBody
	}
	return nil
}
