package warnings

import (
	"time"

	"github.com/edgeproxy/edgeproxy/api"
)

const memoryRemedy = "its limit is %d MB; give it more, stop other programs, or add a POP"

func outOfMemory(v *view) []api.Warning {
	return warnIf(v.now.Sub(v.MemoryRefusedAt) < 30*time.Second,
		"POP %s is out of memory, so it refuses new clients: "+memoryRemedy, v.Self, v.Memory.Limit>>20)
}

func lowMemory(v *view) []api.Warning {
	return warnIf(v.Memory.Limit > 0 && v.Memory.Cache == 0 && len(outOfMemory(v)) == 0,
		"POP %s is low on memory, so it caches nothing and may soon refuse clients: "+memoryRemedy, v.Self, v.Memory.Limit>>20)
}
