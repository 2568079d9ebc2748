//go:build !linux

package sockopt

import "errors"

func setBBR(int) error              { return errors.ErrUnsupported }
func setUnsentLimit(int, int) error { return errors.ErrUnsupported }
func setCork(int, int) error        { return errors.ErrUnsupported }
func setFreeBind(int) error         { return errors.ErrUnsupported }
