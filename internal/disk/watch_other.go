//go:build !linux

package disk

import "errors"

// Watch is never quiet on this system.
type Watch struct{}

// NewWatch returns a watch.
func NewWatch() *Watch { return &Watch{} }

// Add does nothing.
func (*Watch) Add(string) {}

// Err returns errors.ErrUnsupported.
func (*Watch) Err() error { return errors.ErrUnsupported }

// IsQuiet returns false.
func (*Watch) IsQuiet() bool { return false }

// Close does nothing.
func (*Watch) Close() {}
