// Package meshtest has aids for tests that need snapshots: it treats their backends as a slice, and changes rows at random.
package meshtest
