// Package reports has the load reports that POPs send each other: what they hold, when a count is worth sending, and
// what a POP remembers of the reports of its peers.
//
//	change := sender.Weigh(load, outlook, now) // for each backend in use, every UrgentEvery
//	sender.Record(report, …)                   // when a report is sent
//
//	peer := peers.Accept(report) // at the receiver; nil if the report is outdated
//	peers.Apply(peer, report, now)
//
// A report has only the connection counts that have changed, and a budget limits those. So a count that a POP knows of
// a peer can be a few seconds old, unless it is near a hard limit. Everything else that POPs tell each other about their
// load travels as notes, which each report repeats.
//
// Package route decides what the counts mean for a pick, and package shares what they mean for a hard limit. The caller
// sends the reports. The package reads no clock and does no I/O.
package reports
