//go:build slow

// Package soak runs the features of a mesh together for 30 minutes, while two random faults at a time hit it. Six POPs
// in three regions serve seven apps, whose backends have agents. An operator writes rows meanwhile.
//
// The clients and the backends count what must not happen:
//
//	lost writes    an acknowledged change of a row is missing at a POP
//	doubled POSTs  a POST reaches the backends twice
//	split rooms    the members of a room are connected to different backends
//	passed limits  a request arrives at a backend that is at its hard limit
//	stopped jobs   an agent runs the stop command while a job runs
//	fallbacks      the fallback app gets a client
//	lost clients   a POP refuses a client, or gives it no response
//	failed checks  a fault lacks its documented effect, or the mesh does not recover from it
//	leaks          without clients, a POP keeps connections, goroutines or descriptors, or a backend stays awake
//
// The soak allows only the cases that docs/internals/design.md does, such as the whole limit on each side of a partition.
// allowances_linux_test.go has those rules, and the table at the end counts their uses. Any other case fails the test, and
// is printed with the faults before it. A feature that the traffic has never used fails the test too.
//
// A busy machine allows nothing. But it can stall a POP, so a failure also lists the stalls.
//
// Each POP has a network namespace and a small disk, so the test needs root on Linux. With -artifacts it keeps all failures,
// and the logs of POPs and agents. -faults chooses among the kinds of faults in nemesis_linux_test.go:
//
//	CLUSTERTESTS_SEED=7 EDGEPROXY_TEST=variants go test -tags slow -v -timeout 1h ./cluster-tests/soak -artifacts -minutes 5 -faults kill,cut
//
// The seed decides the faults and their order, but not the traffic. So two runs with one seed are similar, not equal.
package soak
