//go:build !linux

package sys

import (
	"errors"
	"time"
)

func setBBR(int) error              { return errors.ErrUnsupported }
func roundTrip(int) time.Duration   { return 0 }
func setUnsentLimit(int, int) error { return errors.ErrUnsupported }
func setMaxSegment(int, int) error  { return errors.ErrUnsupported }
func setCork(int, int) error        { return errors.ErrUnsupported }
func setFreeBind(int) error         { return errors.ErrUnsupported }

func silence(int) (time.Duration, int) { return 0, 0 }
func unanswered(int) time.Duration     { return 0 }

func setKeepIdle(int, time.Duration) error { return errors.ErrUnsupported }
func delayACK(int) error                   { return errors.ErrUnsupported }
