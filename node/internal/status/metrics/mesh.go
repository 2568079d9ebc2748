package metrics

import (
	"context"

	"github.com/edgeproxy/edgeproxy/gossip"
	"github.com/edgeproxy/edgeproxy/gossip/membership"
	"github.com/edgeproxy/edgeproxy/node/internal/replication"
)

var (
	descMembers    = desc("members", "POPs of the mesh by status, including this POP.", "status")
	descRecords    = desc("records", "Number of database rows that are replicated between the POPs.")
	descTombstones = desc("records_deleted", "Deleted rows (tombstones) that are kept until every POP has seen the deletion.")
	descKept       = desc("records_kept", "Tombstones of rows that operators have removed. They stay, so that no old copy brings a row back.")
	descQuarantine = desc("records_quarantined", "Replicated changes (records) that are held back in quarantine because their timestamp is in the future.")
	descMissing    = desc("records_missing", "Writes that other POPs have and this POP has not received yet.")
	descApplied    = desc("records_applied_total", "Changes (records) from other POPs that changed a row.")
	descLate       = desc("records_late_total", "Changes (records) from other POPs that were older than a minute when they changed a row, for example after downtime or in a full sync.")
	descConflicts  = desc("record_conflicts_total", "Changes (records) that were merged with a concurrent change of the same row.")
	descRefused    = desc("records_refused_total", "Changes (records) from other POPs that this POP rejected, for example as invalid. The log names the rows.")
	descHeld       = desc("records_held_total", "Replicated changes (records) that were held back in quarantine because their timestamp was in the future.")
	descDelay      = desc("propagation_seconds", "Time from a write on another POP until it is in this POP's database. Includes the clock offset between the POPs.")
	descDisk       = desc("disk_problem", "1 while the disk or the database cannot store writes.")
	descOffset     = desc("clock_offset_seconds", "Mesh time (the time that the POPs agree on) minus this machine's clock.")

	descPeerUp      = desc("peer_connected", "1 while the replication stream to the peer POP is connected.", "peer")
	descPeerLag     = desc("peer_lag_seconds", "Replication lag: how long the peer POP has lacked a write of this POP.", "peer")
	descPeerQueue   = desc("peer_queue_records", "Changes (records) that wait to be sent to the peer POP.", "peer")
	descPeerOffset  = desc("peer_clock_offset_seconds", "The peer POP's clock minus this machine's clock.", "peer")
	descPeerRTT     = desc("peer_round_trip_seconds", "Lowest round-trip time of the last pings to the peer POP, on the path in use.", "peer")
	descPeerDetour  = desc("peer_detour", "1 while the peer POP is reached through a third POP.", "peer")
	descPeerBytes   = desc("peer_bytes_total", "Bytes of replication streams with the peer POP, by direction as seen from this POP.", "peer", "direction")
	descPeerRecords = desc("peer_records_total", "Changes (records) exchanged with the peer POP, by direction as seen from this POP.", "peer", "direction")
	descStream      = desc("streams_total", "Events on the replication streams, by type.", "event")
)

// mesh collects the metrics of the membership and the replication.
func (c *collector) mesh(out page) {
	status := map[string]int{membership.StatusAlive: 0, membership.StatusFailed: 0, membership.StatusLeft: 0, membership.StatusLeaving: 0}
	for _, x := range c.pop.Replication().Membership.Members() {
		status[x.Status]++
	}
	for name, n := range status {
		out.gauge(descMembers, float64(n), name)
	}
	m := c.pop.Replication().Metrics(context.Background())
	if d := m.Digest; d != nil {
		out.gauge(descRecords, float64(d.Rows))
		out.gauge(descTombstones, float64(d.Tombstones))
		out.gauge(descKept, float64(d.Kept))
		out.gauge(descQuarantine, float64(d.Quarantined))
	}
	out.gauge(descMissing, float64(m.Missing))
	out.gauge(descDisk, boolValue(m.DiskProblem))
	out.gauge(descOffset, m.Offset.Seconds())
	out.counter(descApplied, float64(m.Counts.Changed))
	out.counter(descLate, float64(m.Counts.Late))
	out.counter(descConflicts, float64(m.Counts.Conflicts))
	out.counter(descRefused, float64(m.Counts.Refused))
	out.counter(descHeld, float64(m.Counts.Held))
	out.histogram(descDelay, replication.DelayBounds[:], m.Counts.Delays[:], m.Counts.DelaySum)
	for _, p := range m.Peers {
		out.gauge(descPeerUp, boolValue(p.Connected), p.Node)
		out.gauge(descPeerLag, p.Lag.Seconds(), p.Node)
		out.gauge(descPeerQueue, float64(p.Queued), p.Node)
		out.gauge(descPeerOffset, p.Offset.Seconds(), p.Node)
		out.gauge(descPeerDetour, boolValue(p.Via != ""), p.Node)
		if p.Connected {
			out.gauge(descPeerRTT, p.RTT.Seconds(), p.Node)
		}
		out.counter(descPeerBytes, float64(p.BytesIn), p.Node, "in")
		out.counter(descPeerBytes, float64(p.BytesOut), p.Node, "out")
		out.counter(descPeerRecords, float64(p.RecordsIn), p.Node, "in")
		out.counter(descPeerRecords, float64(p.RecordsOut), p.Node, "out")
	}
	for event, n := range streamEvents(m.Streams) {
		out.counter(descStream, float64(n), event)
	}
}

func streamEvents(s gossip.Stats) map[string]uint64 {
	return map[string]uint64{
		"handshake_refused": s.HandshakesRefused, "dial_failed": s.DialsFailed, "conflict": s.Conflicts, "keyring_refused": s.KeyringsRefused, "note_refused": s.NotesRefused,
		"garbage": s.Garbage, "oversized": s.Oversized, "truncated": s.Truncated,
		"apply_error": s.ApplyErrors, "anti_entropy_round": s.Rounds, "pull": s.Pulls, "snapshot_sent": s.Snapshots,
		"queue_dropped": s.Dropped, "digest": s.Digests, "digest_differs": s.DigestsDiffer, "purged": s.Purged, "repaired": s.Repairs,
	}
}
