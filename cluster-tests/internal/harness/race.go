//go:build race

package harness

// RaceDetector reports whether these tests and edgeproxy are built with the
// race detector. If so, measured memory and speed mean nothing.
const RaceDetector = true
