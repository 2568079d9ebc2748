package warnings

import (
	"fmt"
	"time"

	"al.essio.dev/pkg/shellescape"
	"github.com/edgeproxy/edgeproxy/api"
	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/mesh/dispatch"
)

// replayAdviceLasts is how long the advice stays after the last ignored header. Writes, which cause most replays, can be rare.
const replayAdviceLasts = time.Hour

// ignoredReplays names the apps that send the header Fly-Replay in vain.
func ignoredReplays(v *view) (all []api.Warning) {
	const text = "%s responds with the header Fly-Replay, but its service lacks --replay, so clients get those responses"
	hasReplay := func(s mesh.Service) bool { return s.Replay }
	for app, st := range v.Requests {
		if v.now.Sub(st.IgnoredReplayAt) < replayAdviceLasts && !hasOption(v.snap, app, hasReplay) {
			all = append(all, api.Warning{App: app, Text: fmt.Sprintf(text, app),
				Command: "edgeproxy service set " + shellescape.Quote(app) + " --replay"})
		}
	}
	return all
}

// whyNoReplays returns why no replay reaches a service that has --replay-from, or "". A private one is closed on purpose.
func whyNoReplays(snap *mesh.Snapshot, s *mesh.Service) string {
	switch {
	case s.ReplayFrom == "" || s.Private:
		return ""
	case snap.Service(s.ReplayFrom).Mode == "":
		return "there is no such service"
	case !dispatch.FollowsReplays(snap, s.ReplayFrom):
		return "that service lacks --replay"
	}
	return dispatch.ReplayBlock(snap, s.ReplayFrom, s.App).String()
}
