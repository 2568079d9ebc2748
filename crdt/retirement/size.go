package retirement

import "github.com/edgeproxy/edgeproxy/crdt"

// MaxVectorBytes limits the size of a version vector, because a hello has two of them in one frame.
const MaxVectorBytes = 384 << 10

// MaxHead is the highest sequence number that a head can have.
const MaxHead = 1 << 62

// HeadBytes returns the approximate size of an origin's entry in a version vector.
func HeadBytes(o crdt.Origin) int { return len(o.Node) + 8 }

// VectorBytes returns the approximate size of a version vector.
func VectorBytes(heads crdt.VersionVector) (size int) {
	for o := range heads {
		size += HeadBytes(o)
	}
	return size
}

// Capacity returns how many origins with names like these fit into a version vector, or 0 if there are none.
func Capacity(heads crdt.VersionVector) int {
	return len(heads) * MaxVectorBytes / max(VectorBytes(heads), 1)
}
