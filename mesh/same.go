package mesh

import "iter"

// SameSlice reports whether a and b are the same elements in memory. Empty slices are the same.
func SameSlice[T any](a, b []T) bool { return len(a) == len(b) && (len(a) == 0 || &a[0] == &b[0]) }

// RowChanges yields the rows that are only in earlier as removed, and those that are only in rows as added. One of the two
// may be nil. Rows are the same if they have the same place in memory. It yields least if new rows come last.
func RowChanges(earlier, rows [][]any) iter.Seq2[[]any, []any] {
	return func(yield func(removed, added []any) bool) {
		for len(earlier) > 0 || len(rows) > 0 {
			var removed, added []any
			switch {
			case len(earlier) == 0:
				added, rows = rows[0], rows[1:]
			case len(rows) > 0 && SameSlice(earlier[0], rows[0]):
				earlier, rows = earlier[1:], rows[1:]
				continue
			case len(rows) > 0 && keyOf(earlier[0]) == keyOf(rows[0]):
				removed, added, earlier, rows = earlier[0], rows[0], earlier[1:], rows[1:]
			default:
				removed, earlier = earlier[0], earlier[1:]
			}
			if !yield(removed, added) {
				return
			}
		}
	}
}
