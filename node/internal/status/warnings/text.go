package warnings

import (
	"fmt"
	"strings"

	"github.com/edgeproxy/edgeproxy/api"
	"github.com/edgeproxy/edgeproxy/internal/human"
)

// maxNames is the largest number of names in a warning. The others are counted.
const maxNames = 3

// Names returns the first names, and the number of the others.
func Names(names []string) string { return human.List(names, maxNames) }

// namesWithCauses is like Names for texts of the form "NAME (CAUSE)". If the list is cut and all have the same cause, it has that once.
func namesWithCauses(texts []string) string {
	if len(texts) <= maxNames {
		return Names(texts)
	}
	_, cause, _ := strings.Cut(texts[0], " (")
	names := make([]string, len(texts))
	for i, text := range texts {
		name, hasSameCause := strings.CutSuffix(text, " ("+cause)
		if !hasSameCause {
			return Names(texts)
		}
		names[i] = name
	}
	return Names(names) + " (" + cause
}

// warnIf returns one warning if the condition holds, and otherwise none.
func warnIf(condition bool, format string, args ...any) []api.Warning {
	if !condition {
		return nil
	}
	return []api.Warning{{Text: fmt.Sprintf(format, args...)}}
}
