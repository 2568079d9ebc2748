//go:build unix && !linux

package proxy

// splice needs Linux. It returns true: read src instead.
func (d *direction) splice() bool { return true }
