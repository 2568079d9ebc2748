package warnings

import (
	"fmt"

	"github.com/edgeproxy/edgeproxy/api"
	"github.com/edgeproxy/edgeproxy/internal/human"
)

// maxNames is the largest number of names in a warning. The others are counted.
const maxNames = 3

// Names returns the first names, and the number of the others.
func Names(names []string) string { return human.List(names, maxNames) }

// warnIf returns one warning if the condition holds, and otherwise none.
func warnIf(condition bool, format string, args ...any) []api.Warning {
	if !condition {
		return nil
	}
	return []api.Warning{{Text: fmt.Sprintf(format, args...)}}
}
