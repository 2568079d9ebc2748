//go:build slow

// Package soak runs the features of a mesh together for 30 minutes, while two random faults at a time hit it. Six POPs
// in three regions serve four apps, whose backends have agents. An operator writes rows meanwhile.
//
// The clients and the backends count what must not happen:
//
//	lost writes    an acknowledged change of a row is missing at a POP
//	doubled POSTs  a POST reaches the backends twice
//	split rooms    the members of a room are connected to different backends
//	passed limits  a request arrives at a backend that is at its hard limit
//	stopped jobs   an agent runs the stop command while a job runs
//	leaks          without clients, a POP keeps connections, goroutines or descriptors, or a backend stays awake
//
// The manual allows some of these, for example in a partition. excuses_linux_test.go has those rules, and the table at the end
// counts such cases apart. Any other case fails the test. So does a feature that the traffic has never used.
//
// Each POP has a network namespace, so the test needs root on Linux. With -artifacts it keeps the logs of POPs and agents:
//
//	CLUSTERTESTS_SEED=7 EDGEPROXY_TEST=variants go test -tags slow -v -timeout 1h ./cluster-tests/soak -artifacts -minutes 5
//
// The seed decides the faults and their order, but not the traffic. So two runs with one seed are similar, not equal.
package soak
