// Package simulation only has tests. They check how fast membership and record streams recover in virtual
// time, also with bad links and wrong clocks. TestHistories in package node checks that whole POPs recover.
//
//	go test ./gossip/simulation                        # minutes of virtual time in seconds
//	go test ./gossip/simulation -run Partition -v      # with the measured times
//	go test ./gossip/simulation -run Cold -seed 7 -v -mesh-log
//
// A POP is built as package node builds it, except that the sockets are memnet's and routing.db is
// a crdttest.Replica with a quarantine. The seed determines the network, the writes and the faults.
// Runs with the same seed still differ, because serf and memberlist use random numbers of their
// own, and the scheduler decides which goroutine sends first. So the limits in the tests come from
// many runs.
//
// The tests cover no SQLite, no real sockets, no routing and no purge of deletes. Package node and
// cluster-tests do that.
package simulation
