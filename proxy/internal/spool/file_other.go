//go:build !linux

package spool

import "os"

// createNameless returns a new file that no directory lists.
func createNameless(dir string) (*os.File, error) { return createAndRemove(dir) }
