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

// replayMistakes returns the texts about a --replay-from that cannot work, and about the options that replays ignore.
func replayMistakes(snap *mesh.Snapshot, s *mesh.Service) (all []string) {
	if s.ReplayFrom == "" || s.Private { // a private service is closed on purpose
		return nil
	}
	if sender := snap.NamedBy[s.ReplayFrom]; sender != "" && sender != s.App && dispatch.FollowsReplays(snap, sender) {
		all = append(all, fmt.Sprintf("--replay-from %s has no effect on the clients of %s, because it names a service, and not an app of --to or --fallback; "+
			"for those clients, give --replay-from %s", s.ReplayFrom, sender, shellescape.Quote(sender)))
	} else if why := whyNoReplays(snap, s); why != "" {
		all = append(all, fmt.Sprintf("--replay-from %s has no effect: %s", s.ReplayFrom, why))
	}
	if dispatch.GetsOnlyReplays(snap, s) {
		for _, c := range dispatch.IgnoredOnReplays(s) {
			all = append(all, dispatch.Flag(&c)+" "+dispatch.NoEffectOnReplays(c.Key(), s.ReplayFrom))
		}
	}
	return all
}

// whyNoReplays returns why no replay reaches a service that has --replay-from, or "".
func whyNoReplays(snap *mesh.Snapshot, s *mesh.Service) string {
	switch {
	case s.ReplayFrom == s.App:
		return "it names this service itself; name the service of the router"
	case snap.Service(s.ReplayFrom).Mode == "":
		return "there is no such service"
	case !dispatch.FollowsReplays(snap, s.ReplayFrom):
		return "that service lacks --replay"
	}
	return dispatch.ReplayBlock(snap, s.ReplayFrom, s.App).String()
}
