//go:build !linux

package filewatch

import "errors"

// Watch is never quiet on this system.
type Watch struct{}

// New returns a watch.
func New() *Watch { return &Watch{} }

// Add does nothing.
func (*Watch) Add(string) {}

// Err returns errors.ErrUnsupported.
func (*Watch) Err() error { return errors.ErrUnsupported }

// IsQuiet returns false.
func (*Watch) IsQuiet() bool { return false }

// Close does nothing.
func (*Watch) Close() {}
