//go:build !linux

package fastcgi

import "net"

// awaitWorker does nothing: only Linux tells whether a peer has closed without reading.
func awaitWorker(net.Conn) error { return nil }
