//go:build race

package harness

// RaceDetector reports whether these tests and edgeproxy are built with the
// race detector. If so, measured memory and speed mean nothing.
const RaceDetector = true

// See norace.go. The values are lower, because the race detector makes
// everything several times as slow.
const (
	testsPerCPU = 4
	allSlots    = 8
)
