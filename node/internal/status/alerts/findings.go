package alerts

import (
	"cmp"
	"slices"
	"strings"
	"time"

	"github.com/edgeproxy/edgeproxy/api"
	"github.com/edgeproxy/edgeproxy/geo/steering"
	"github.com/edgeproxy/edgeproxy/gossip/poplist"
	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/mesh/dispatch"
	"github.com/edgeproxy/edgeproxy/node/internal/status/alerts/schedule"
	"github.com/edgeproxy/edgeproxy/node/internal/status/warnings"
)

// maxTexts is the number of warnings that a finding quotes: mostly an effect and its cause.
const maxTexts = 2

var extents = map[string]schedule.Extent{api.Partial: schedule.Partial, api.Total: schedule.Total}

// meshState holds the rows and POPs of one moment, which are needed to turn warnings into findings.
type meshState struct {
	snap *mesh.Snapshot
	pops *poplist.List
	now  time.Time
}

// findings returns one finding for each topic that an alert wants. list has the worst warning first.
func (s meshState) findings(list []api.Warning, alert api.Alert) (all []schedule.Finding) {
	index, texts := map[schedule.Topic]int{}, map[schedule.Topic]int{}
	for _, w := range list {
		f := s.finding(w)
		if !wants(alert, f, w) || !w.Concerns(alert.Apps) || s.isAboutDrainedPOP(w) {
			continue
		}
		if texts[f.Topic]++; texts[f.Topic] == 1 {
			index[f.Topic], all = len(all), append(all, f)
		} else if texts[f.Topic] <= maxTexts {
			all[index[f.Topic]].Text += "\n" + f.Text
		}
		all[index[f.Topic]].Extent = max(all[index[f.Topic]].Extent, f.Extent)
	}
	return all
}

func wants(alert api.Alert, f schedule.Finding, w api.Warning) bool {
	severity, _ := f.Topic.Split()
	if alert.Format == heartbeat {
		return severity == api.Outage && len(alert.Apps) > 0 && w.App != ""
	}
	willBeOutage := !w.Expires.IsZero()
	isWantedRisk := severity == api.Risk && alert.Severity == api.Risk
	return severity == api.Outage || isWantedRisk || willBeOutage
}

func (s meshState) finding(w api.Warning) schedule.Finding {
	if w.Severity == api.Outage && s.mayBeADeploy(w) {
		w.Severity, w.Group = api.Risk, ""
	}
	subject, isRisk := warnings.Subject(w, s.snap), w.Severity == api.Risk
	f := schedule.Finding{
		Topic:   schedule.NewTopic(w.Severity, subject),
		Text:    strings.TrimPrefix(cmp.Or(w.PathlessText, w.Text), subject+": "),
		Command: cmp.Or(w.PathlessCommand, w.Command, "edgeproxy status"),
		Extent:  extents[w.Extent],
		Patient: isRisk,
		Muted:   isRisk && w.Group != "",
	}
	if name := warnings.SilentPOP(w); name != "" { // an outage also without clients, because DNS may still name it
		p, _ := s.pops.Get(name)
		f.Topic = schedule.NewTopic(api.Outage, subject)
		f.Patient = p.State == steering.Stopping || slices.Contains(s.pops.Stopped, name)
	}
	return f
}

func (s meshState) isAboutDrainedPOP(w api.Warning) bool {
	_, isDrained := s.snap.MaintenanceOf(cmp.Or(warnings.SilentPOP(w), w.POP), s.now)
	return isDrained
}

// mayBeADeploy reports whether an operator has removed backends, or has stopped those that --to has replaced. If that
// hurts clients, there is another warning.
func (s meshState) mayBeADeploy(w api.Warning) bool {
	isReplaced := w.Senders == "" && len(s.snap.Service(w.App).SendTo) > 0 && !slices.Contains(dispatch.Own(s.snap, w.App).Open(), w.App)
	return w.Help == "backends-lost-by-a-change" || w.Help == "backends-down" && isReplaced
}
