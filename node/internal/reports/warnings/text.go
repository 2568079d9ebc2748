package warnings

import (
	"fmt"
	"strings"

	"github.com/edgeproxy/edgeproxy/api"
)

// maxNames is the largest number of names in a warning. The others are counted.
const maxNames = 3

// Names returns the first names, and the number of the others.
func Names(names []string) string {
	if more := len(names) - maxNames; more > 0 {
		return strings.Join(names[:maxNames], ", ") + fmt.Sprintf(" and %d more", more)
	}
	return strings.Join(names, ", ")
}

// warnIf returns one warning if the condition holds, and otherwise none.
func warnIf(condition bool, format string, args ...any) []api.Warning {
	if !condition {
		return nil
	}
	return []api.Warning{{Text: fmt.Sprintf(format, args...)}}
}
