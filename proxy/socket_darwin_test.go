package proxy

import (
	"testing"

	"golang.org/x/sys/unix"
)

const optionCork = unix.TCP_NOPUSH

// sendSignals does nothing: only Linux needs it.
func sendSignals(*testing.T) (stop func()) { return func() {} }
