// Package disk has what the standard library lacks for files. It replaces them atomically (atomic.go), keeps those with
// secrets from other users than their owner and group (mode.go), tells whether they have changed (watch.go), and reads
// them without dropping SQLite's locks (locks.go).
package disk
