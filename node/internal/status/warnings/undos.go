package warnings

import (
	"slices"
	"strings"

	"github.com/edgeproxy/edgeproxy/api"
)

// omitContainedUndos removes each undo command that another one of the same group contains, so that the operator
// need not choose between them. It reads the commands' text, because the warnings of other POPs have nothing else.
func omitContainedUndos(all []api.Warning) {
	undos := map[string][]string{} // by group
	for _, w := range all {
		for line := range strings.SplitSeq(w.Command, "\n") {
			if w.Group != "" && len(undoneBy(line)) > 0 {
				undos[w.Group] = append(undos[w.Group], line)
			}
		}
	}
	for i, w := range all {
		isContained := func(line string) bool {
			return slices.ContainsFunc(undos[w.Group], func(other string) bool { return containsUndo(other, line) })
		}
		for _, command := range []*string{&all[i].Command, &all[i].PathlessCommand} {
			*command = strings.Join(slices.DeleteFunc(strings.Split(*command, "\n"), isContained), "\n")
		}
	}
}

// containsUndo reports whether the command line outer undoes all that inner undoes, and more. If both undo the same,
// the one without a comment contains the other.
func containsUndo(outer, inner string) bool {
	outerIDs, innerIDs := undoneBy(outer), undoneBy(inner)
	isMissing := func(id string) bool { return !slices.Contains(outerIDs, id) }
	if len(innerIDs) == 0 || slices.ContainsFunc(innerIDs, isMissing) {
		return false
	}
	return len(outerIDs) > len(innerIDs) || len(outer) < len(inner)
}

// undoneBy returns the ids of the changes that a command line undoes. It returns nil for other commands.
func undoneBy(line string) []string {
	ids, isUndo := strings.CutPrefix(line, "edgeproxy undo ")
	if !isUndo {
		return nil
	}
	ids, _, _ = strings.Cut(ids, " #")
	return strings.Fields(ids)
}
