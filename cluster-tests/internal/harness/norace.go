//go:build !race

package harness

// RaceDetector is false in this build. See race.go.
const RaceDetector = false

// More tests run than there are CPUs, because they wait more than they compute.
const (
	testsPerCPU = 8  // tests that run at the same time
	allSlots    = 20 // POPs of meshes that run at the same time; a larger mesh takes all slots
)
