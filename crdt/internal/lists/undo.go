package lists

import (
	"cmp"
	"slices"

	"github.com/edgeproxy/edgeproxy/crdt"
	"github.com/edgeproxy/edgeproxy/mesh/httproute"
)

// Undo returns the stored text without the changes for whose times isUndone returns true. It returns false if another
// change has written one of their items since, or needs one.
//
// The removal of a service is an exception, because the service must not return without its guards. The items that
// were written since stay, and all others return. The result is false only if they do not fit together.
func (l List) Undo(stored string, changes []Change, isUndone func(crdt.Time) bool) (text string, ok bool) {
	items, ok := l.split(stored)
	writtenSince, restoresService := map[httproute.Item]bool{}, false
	for _, c := range slices.Backward(slices.SortedFunc(slices.Values(changes), Change.compare)) {
		if isUndone(c.time) && c.removesService {
			ok, restoresService = ok && !c.fixesTypo, true // invalid routes have closed the site
		}
		for item := range differing(c.old, c.new) {
			switch {
			case c.old[item] == c.new[item]:
			case !isUndone(c.time):
				writtenSince[item] = true
			case c.removesService && writtenSince[item]:
			case c.removesService:
				set(items, item, cmp.Or(items[item], c.old[item])) // a merge may have kept a guard
			default:
				ok = ok && !c.fixesTypo && !writtenSince[item] && items[item] == c.new[item]
				set(items, item, c.old[item])
			}
		}
	}
	text, notes := l.join(items, nil, stored)
	hasEffect := restoresService || !l.hasSameItems(text, stored)
	return text, ok && notes == nil && hasEffect && l.isValid(text)
}
