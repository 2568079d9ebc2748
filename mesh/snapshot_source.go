package mesh

// SnapshotSource is all that such a package needs of a route.Router.
type SnapshotSource interface {
	// Snapshot returns the snapshot that picks are made from.
	Snapshot() *Snapshot
}
