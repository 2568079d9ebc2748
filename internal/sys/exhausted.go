package sys

import (
	"errors"
	"syscall"
)

// This file recognizes errors that mean that this machine has run out of a resource.
//
//	if !sys.IsExhausted(err) { /* the backend does not answer */ }
//
// If a connect fails with such an error, that says nothing about the other side.

// IsExhausted reports whether err means that a system call failed because this machine has run out of file
// descriptors, ports, buffers or memory.
func IsExhausted(err error) bool {
	return errors.Is(err, syscall.EMFILE) || errors.Is(err, syscall.ENFILE) || errors.Is(err, syscall.EADDRNOTAVAIL) ||
		errors.Is(err, syscall.ENOBUFS) || errors.Is(err, syscall.ENOMEM)
}
