package dispatch

import (
	"cmp"
	"slices"
	"time"

	"github.com/edgeproxy/edgeproxy/mesh"
)

// JobTime returns how long a POST may work at the backends of an app: the longest time of all ways to it that have the
// option long_jobs, or 0 if none has. idleTimeout is the POP's setting.
func JobTime(snap *mesh.Snapshot, app string, idleTimeout time.Duration) (longest time.Duration) {
	for i := range snap.Services {
		site := &snap.Services[i]
		if maySendJobs := site.LongJobs || slices.Contains(snap.Sites[app], site.App); !maySendJobs || site.HTTP == "" {
			continue
		}
		for _, w := range All(snap, site) {
			if o := w.Options(); o.LongJobs && w.Names(app) {
				longest = max(longest, cmp.Or(o.AnswerTimeout, o.IdleTimeout, idleTimeout))
			}
		}
	}
	return longest
}
