// Package occupancy describes what holds the slots of a backend, and for how long it has been full or busy: WebSockets and
// event streams (streams.go), requests that travel (far.go), requests that the backend does not begin to answer (stall.go),
// and requests that affinity keeps at one backend (full.go, crowd.go).
//
// Each route.Slot has the counters of this package. Package route acts on them, and the warnings of a POP describe them.
// The package reads no clock and does no I/O.
package occupancy
