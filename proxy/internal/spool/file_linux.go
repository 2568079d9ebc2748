package spool

import (
	"os"

	"golang.org/x/sys/unix"
)

// createNameless returns a new file that no directory lists.
func createNameless(dir string) (*os.File, error) {
	if file, err := os.OpenFile(dir, os.O_RDWR|os.O_EXCL|unix.O_TMPFILE, 0o600); err == nil {
		return file, nil
	}
	return createAndRemove(dir) // some file systems lack O_TMPFILE
}
