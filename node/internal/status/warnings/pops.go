package warnings

import (
	"fmt"
	"net"
	"net/netip"
	"runtime"
	"slices"
	"strings"
	"time"

	"al.essio.dev/pkg/shellescape"
	"github.com/edgeproxy/edgeproxy/api"
	"github.com/edgeproxy/edgeproxy/geo/steering"
	"github.com/edgeproxy/edgeproxy/gossip/poplist"
	"github.com/edgeproxy/edgeproxy/gossip/poptags"
	"github.com/edgeproxy/edgeproxy/mesh"
)

// maxClockOffset is the largest harmless difference between this machine's clock and mesh time.
const maxClockOffset = 500 * time.Millisecond

// lastReportAge is the greatest age of the last report of a POP that answers.
const lastReportAge = 3 * time.Second

// droppedLinesFor is how long a warning stays after the last log line that was dropped.
const droppedLinesFor = 5 * time.Minute

// popKinds are the warnings about POPs, their machines and the paths between them.
var popKinds = []kind{
	{id: "unknown-cluster-key", severity: risk, local: true, polled: true, find: func(v *view) []api.Warning { return warnIf(v.UnknownKey != "", "%s", v.UnknownKey) }},
	{id: "expulsion-incomplete", severity: risk, local: true, polled: true, find: incompleteExpulsion},
	{id: "address-unreachable", severity: risk, command: "edgeproxy pop members", local: true, polled: true, find: func(v *view) []api.Warning { return warnIf(v.Unreachable != "", "%s", v.Unreachable) }},
	{id: "address-lost", severity: risk, command: "ip address", local: true, polled: true, find: lostAddresses},
	{id: "pop-not-ready", severity: risk, local: true, polled: true, find: notReady(steering.Failing)},
	{id: "pop-not-ready", severity: risk, find: notReady(steering.Starting, steering.Stopping)}, // routine for the other POPs
	{id: "pop-does-not-answer", severity: risk, command: "edgeproxy pop list", find: silentPOPs},
	{id: "pop-does-not-answer", severity: risk, command: "edgeproxy pop list", local: true, polled: true, find: emptiedCache},
	{id: "pop-was-forgotten", severity: risk, command: "edgeproxy pop list", local: true, polled: true, find: wasForgotten},
	{id: "too-many-replacements", severity: risk, polled: true, find: manyWriters},
	{id: "pop-cannot-write", severity: risk, local: true, polled: true, find: cannotWrite},
	{id: "changes-not-sent", severity: risk, local: true, polled: true, find: unsentChanges},
	{id: "changes-not-stored", severity: risk, local: true, polled: true, find: unstoredChanges},
	{id: "heartbeats-not-stored", severity: risk, local: true, polled: true, find: unstoredHeartbeats},
	{id: "open-transaction", severity: risk, local: true, polled: true, find: func(v *view) []api.Warning { return warnIf(v.OpenTransaction != "", "%s", v.OpenTransaction) }},
	{id: "lost-write-ahead-log", severity: risk, command: "edgeproxy history", local: true, find: lostLog},
	{id: "network-file-system", severity: risk, local: true, find: networkFileSystem},
	{id: "hub-drops-packets", severity: risk, local: true, polled: true, find: hubProblems},
	{id: "detour", severity: risk, command: "edgeproxy pop list", local: true, polled: true, find: detours},
	{id: "path-mtu", severity: risk, command: "ip link", local: true, polled: true, find: smallMTU},
	{id: "address-family", severity: risk, command: "edgeproxy pop members", local: true, find: otherFamily},
	{id: "settings-differ", severity: risk, find: differentSettings},
	{id: "settings-rejected", severity: risk, command: "sudo edgeproxy check", local: true, polled: true, find: rejectedSettings},
	{id: "restart-needed", severity: risk, local: true, polled: true, find: waitingSettings},
	{id: "pop-too-old", severity: risk, command: "edgeproxy pop list", find: oldPOPs},
	{id: "clock", severity: risk, command: "timedatectl", local: true, polled: true, find: wrongClock},
	{id: "changes-in-quarantine", severity: risk, command: "edgeproxy records quarantine list", local: true, polled: true, find: longQuarantine},
	{id: "log-lines-dropped", severity: risk, local: true, polled: true, find: droppedLogLines},
	{id: "maintenance", severity: advice, find: func(v *view) []api.Warning { return v.Maintenance }},
	{id: "region-too-large", severity: advice, find: largeRegions},
	{id: "retiring-has-stalled", severity: advice, polled: true, find: stalledRetiring},
	{id: "client-settings-differ", severity: advice, find: differentClientSettings},
	{id: "links-without-bbr", severity: advice, command: "sudo modprobe tcp_bbr && sudo edgeproxy pop upgrade", local: true, polled: true, find: linksWithoutBBR},
}

func incompleteExpulsion(v *view) []api.Warning {
	if len(v.Expelling) == 0 {
		return nil
	}
	command, names := "edgeproxy pop expel", strings.Join(v.Expelling, ", ")
	for _, name := range v.Expelling {
		command += " " + shellescape.Quote(name)
	}
	return []api.Warning{{Subject: names, Text: "the expulsion of " + names + " is incomplete: the old cluster key still works", Command: command}}
}

func notReady(states ...steering.State) func(*view) []api.Warning {
	return func(v *view) []api.Warning {
		state := v.Readiness.State()
		if state == steering.Starting && v.SyncOverdue {
			state = steering.Failing
		}
		if !slices.Contains(states, state) {
			return nil
		}
		reasons := v.Readiness.NotReady()
		return warnIf(len(reasons) > 0, "%s is not ready: %s", v.Self, strings.Join(reasons, "; "))
	}
}

// findSilent returns the POPs that do not answer, and that the mesh waits for.
func findSilent(v *view) (all []poplist.POP) {
	for _, p := range slices.Concat(v.pops.Peers, v.pops.Absent) {
		if !p.Failed || slices.Contains(v.pops.Dispensable, p.Name) {
			continue
		}
		// A POP behind NAT can serve before the membership has found it again.
		heard, _ := v.Health.LastHeard(p.Name)
		if isBack := p.BehindNAT && v.now.Sub(heard) < lastReportAge; !isBack {
			all = append(all, p)
		}
	}
	return all
}

func silentPOPs(v *view) (all []api.Warning) {
	for _, name := range v.pops.Dispensable {
		all = append(all, api.Warning{Severity: advice, Subject: name,
			Text: fmt.Sprintf("the ephemeral POP %s does not answer; the mesh will soon stop waiting for it", name)})
	}
	for _, p := range v.silent {
		heard, _ := v.Health.LastHeard(p.Name)
		all = append(all, api.Warning{Severity: silenceSeverity(v, p), Subject: p.Name, Since: heard.UTC(),
			Text: fmt.Sprintf("POP %s does not answer; check its machine and its network", p.Name)})
	}
	return all
}

// silenceSeverity is outage for a POP that had clients, and was neither stopped nor drained.
func silenceSeverity(v *view, p poplist.POP) string {
	isDrained := slices.ContainsFunc(v.Maintenance, func(w api.Warning) bool { return w.Subject == p.Name })
	if isDrained || p.State == steering.Stopping || slices.Contains(v.pops.Stopped, p.Name) || !v.POP.HadClients(p.Name) {
		return risk
	}
	return outage
}

func emptiedCache(v *view) []api.Warning {
	hasFailed := func(name string) bool { p, _ := v.pops.Get(name); return p.Failed }
	hasCache := func(s mesh.Service) bool { return s.Cache }
	return warnIf(slices.ContainsFunc(v.pops.Notified, hasFailed) && slices.ContainsFunc(v.snap.Services, hasCache),
		"POP %s empties its cache every 10 s until another POP answers, because purges at %s take it for stopped",
		v.Self, Names(v.pops.Notified))
}

func wasForgotten(v *view) []api.Warning {
	return warnIf(v.WasForgotten, `POP %s was forgotten, but still runs and is back in the mesh; to remove it, run "edgeproxy pop leave" on its machine`, v.Self)
}

func manyWriters(v *view) []api.Warning {
	return warnIf(v.Writers > v.MaxWriters/2,
		"this mesh remembers %d past and present POPs, and replication stops above %d; it retires the past ones while at least two POPs run and all answer", v.Writers, v.MaxWriters)
}

func stalledRetiring(v *view) []api.Warning {
	return warnIf(v.RetiringStalled != "", "this mesh cannot retire its past POPs: %s", v.RetiringStalled)
}

func cannotWrite(v *view) []api.Warning {
	if v.AwaitsRows && v.StoreProblem != "" {
		const text = "POP %s takes no clients, because it cannot store the newer rows of other POPs: %v"
		return []api.Warning{{Severity: outage, Text: fmt.Sprintf(text, v.Self, v.StoreProblem)}}
	}
	return warnIf(v.Paused != nil, "POP %s has started with its stored rows, and takes no changes: %v", v.Self, v.Paused)
}

func unsentChanges(v *view) []api.Warning {
	return warnIf(v.Unsent != "", "POP %s cannot replicate: %s", v.Self, v.Unsent)
}

func unstoredChanges(v *view) []api.Warning {
	return warnIf(len(v.Unstored) > 0 && !v.AwaitsRows, "POP %s cannot store changes, and serves clients without those to: %s", v.Self, Names(v.Unstored))
}

func unstoredHeartbeats(v *view) []api.Warning {
	hasOtherWarning := v.Paused != nil || v.Unsent != ""
	return warnIf(v.HeartbeatProblem != "" && !hasOtherWarning, "POP %s cannot store the heartbeats of its agents: %s", v.Self, v.HeartbeatProblem)
}

func lostLog(v *view) []api.Warning {
	return warnIf(v.LostLog != "", "%s: %s; repeat the last changes if they are missing", v.DB, v.LostLog)
}

func networkFileSystem(v *view) []api.Warning {
	return warnIf(v.NetworkFileSystem != "", "%s is on a network file system (%s), where SQLite can damage it; move its directory to a local disk", v.DB, v.NetworkFileSystem)
}

func droppedLogLines(v *view) []api.Warning {
	return warnIf(v.now.Sub(v.LogDroppedAt) < droppedLinesFor,
		"%s has dropped log lines (%d since its start); check the program or the disk that takes its log", v.Self, v.DroppedLogLines)
}

func hubProblems(v *view) (all []api.Warning) {
	for i, text := range v.HubProblems {
		all = append(all, api.Warning{Subject: fmt.Sprint(v.Self, " ", i+1), Text: text})
	}
	return all
}

func detours(v *view) []api.Warning {
	var all []string
	for name, p := range v.Paths {
		if peer, _ := v.pops.Get(name); p.Via != "" && !(peer.BehindNAT && v.pops.Self.BehindNAT) { // two NATs allow no other path
			all = append(all, name+" via "+p.Via)
		}
	}
	slices.Sort(all)
	return warnIf(all != nil, "no direct path, so traffic takes a detour: %s; check the network and the firewalls", Names(all))
}

func smallMTU(v *view) []api.Warning {
	return warnIf(v.SmallMTUPeers != nil,
		"the path from %s to %s drops large packets, so the POPs send small ones; lower the MTU of their network interfaces to that of the path",
		v.Self, Names(v.SmallMTUPeers))
}

func linksWithoutBBR(v *view) []api.Warning {
	return warnIf(v.PeersWithoutBBR != nil && runtime.GOOS == "linux",
		"%s cannot use the congestion control BBR, so its links to %s are slow after each pause; load the kernel module on its machine",
		v.Self, Names(v.PeersWithoutBBR))
}

func lostAddresses(v *view) []api.Warning {
	return warnIf(len(v.LostAddrs) > 0, "the machine of %s has lost the address of %s; correct or remove that setting, and restart the POP", v.Self, Names(v.LostAddrs))
}

// otherFamily warns if POPs advertise addresses of a family for which this machine has no route.
func otherFamily(v *view) []api.Warning {
	var names []string
	var peer netip.Addr
	for _, p := range v.pops.Peers {
		if p.Addr.IsValid() && v.pops.Self.Addr.IsValid() && p.Addr.Is4() != v.pops.Self.Addr.Is4() {
			names, peer = append(names, fmt.Sprintf("%s (%s)", p.Name, p.Addr)), p.Addr
		}
	}
	missing, present := "IPv4", "IPv6"
	if peer.Is6() {
		missing, present = present, missing
	}
	return warnIf(names != nil && !hasRoute(peer), "%s has no %s route to %s; give its machine %[2]s, or set advertise_addr of those POPs to an %[4]s address", v.Self, missing, Names(names), present)
}

// hasRoute reports whether the kernel has a route to addr. It sends nothing.
func hasRoute(addr netip.Addr) bool {
	c, err := net.DialUDP("udp", nil, net.UDPAddrFromAddrPort(netip.AddrPortFrom(addr, 1)))
	return err == nil && c.Close() == nil
}

func rejectedSettings(v *view) []api.Warning {
	if v.SettingsError == nil {
		return nil
	}
	cause, _, _ := strings.Cut(v.SettingsError.Error(), "\n")
	return []api.Warning{{Text: fmt.Sprintf("POP %s would not start again; correct its settings, and reload: %s", v.Self, mesh.Shorten(cause, 300))}}
}

func waitingSettings(v *view) []api.Warning {
	if len(v.WaitingSettings) == 0 {
		return nil
	}
	w := api.Warning{Text: fmt.Sprintf("POP %s needs a restart to apply %s", v.Self, strings.Join(v.WaitingSettings, ", "))}
	if v.SettingsError != nil {
		w.Text, w.Command = w.Text+"; correct its settings first", "sudo edgeproxy check"
	}
	return []api.Warning{w}
}

// differentSettings returns a warning for each setting that must be the same on all POPs, and is not.
func differentSettings(v *view) []api.Warning {
	return compareSettings(v, poptags.DifferentSettings, "give all POPs the same value, and restart them")
}

func differentClientSettings(v *view) []api.Warning {
	return compareSettings(v, poptags.DifferentClientSettings, "unless they should treat clients differently, give all POPs the same value")
}

func compareSettings(v *view, different func(a, b map[string]string) []string, remedy string) (all []api.Warning) {
	differing := map[string][]string{}
	for _, p := range v.pops.Alive {
		for _, name := range different(v.pops.Self.Tags, p.Tags) {
			differing[name] = append(differing[name], p.Name)
		}
	}
	for name, pops := range differing {
		all = append(all, api.Warning{Subject: name, Text: fmt.Sprintf("the setting %s differs between %s and %s; %s", name, v.Self, Names(pops), remedy)})
	}
	return all
}

func wrongClock(v *view) []api.Warning {
	return warnIf(v.Offset.Abs() > maxClockOffset, "the clock of %s differs from mesh time (the time that the POPs share) by %+.1f s; turn on NTP", v.Self, -v.Offset.Seconds())
}

func longQuarantine(v *view) []api.Warning {
	return warnIf(v.LongQuarantine,
		"POP %s holds changes in quarantine, because they are dated in the future; it may lack routes, passwords or backends that other POPs have", v.Self)
}

func largeRegions(v *view) []api.Warning {
	if v.ByDistance {
		return nil
	}
	return FarApart(v.pops, v.Paths, v.snap, v.now)
}
