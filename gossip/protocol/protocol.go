// Package protocol has the number by which POPs of two releases decide what they may send to each other.
//
// A POP works with those of its own release and of the one before. It sends the number in the hello of a record stream,
// in a membership tag, and to its successor in an upgrade. A feature that needs all POPs asks poplist.List.Below(Current).
//
// Each release sets Oldest to the Current of the last one, and deletes the code for lower numbers.
package protocol

import "strconv"

const (
	Current = 10 // of this release
	Oldest  = 9  // of the release before, 1.1
)

// Remedy tells an operator what to do about a POP below Oldest.
const Remedy = "upgrade each older POP to 1.1 first, or stop all POPs and start the new version"

// Tag is the membership tag with a POP's number.
const Tag = "l"

// tagOf11 is what a POP of 1.1 has in Tag. Its hello says Oldest.
const tagOf11 = 5

// OfTags returns the number in a POP's membership tags, or 0 if they have none. A POP of 1.1 omits the tag if fewer
// than four bytes are left for it. That is rare, and ends with its upgrade.
func OfTags(tags map[string]string) int {
	n, err := strconv.Atoi(tags[Tag])
	switch {
	case err != nil:
		return 0
	case n == tagOf11:
		return Oldest
	}
	return n
}
