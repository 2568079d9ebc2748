package checker

import (
	"errors"
	"fmt"
)

// These texts must not change: they tell other POPs the kind of a verdict.
var (
	// ErrStatus means that the response has an unexpected status.
	ErrStatus = errors.New("status")
	// ErrTimeout means that the check's time limit has passed.
	ErrTimeout = errors.New("no answer")
	// ErrMismatch means that the backend has responded to a TCP check, but not with the expected text.
	ErrMismatch = errors.New("response lacks the expected text")
)

// StatusError is the ErrStatus of an HTTP check.
type StatusError struct {
	Code          int
	HasRetryAfter bool
}

func (s StatusError) Error() string { return fmt.Sprintf("%v %d", ErrStatus, s.Code) }
func (s StatusError) Unwrap() error { return ErrStatus }

// BrokenError means that the backend has accepted the connection, and has sent no valid response.
type BrokenError struct{ Cause error }

func (b BrokenError) Error() string { return b.Cause.Error() }
func (b BrokenError) Unwrap() error { return b.Cause }
