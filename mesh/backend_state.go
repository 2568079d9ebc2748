package mesh

// This file has the value that "backend list" and the view mesh_backends show for a backend.
// Package admin decides it, and package sqlite stores it.

// BackendState is what one POP knows about a backend.
type BackendState struct {
	Name    string // a route.Exclusion, or one of the constants below
	Healthy bool   // the backend is enabled, and the POP knows of no failure
	Row     string // of a replica; otherwise ""
}

// These are the names that the router does not have.
const (
	BackendUp         = "up"
	BackendUnresolved = "unresolved" // its host name has no address
	BackendInvalid    = "invalid"    // its row cannot be used
)

// IsBetterState reports whether state a is better than b. BackendUp is the best, then full, and all others are equal.
// A row with replicas has the best of their states.
func IsBetterState(a, b string) bool {
	return a != b && b != BackendUp && (a == BackendUp || a == "full")
}
