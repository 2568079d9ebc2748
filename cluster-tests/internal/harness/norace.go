//go:build !race

package harness

// RaceDetector is false in this build. See race.go.
const RaceDetector = false
