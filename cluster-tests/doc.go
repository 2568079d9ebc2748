// Package clustertests tests whole POPs from outside: with the built program, real processes and
// real sockets. Package harness starts the POPs, backends and clients. Package needs decides which
// tests run, and when. The tests are in folders, and ".ci/run FOLDER" runs one:
//
//	backends     how backends are registered, checked and chosen
//	lifecycle    steady clients through all that an operator does
//	machines     the packages, the guides and the compose file, in containers
//	names        DNS and anycast
//	networks     the ways between POPs: links, NAT, distance, WireGuard and Kubernetes
//	operator     the API, tokens, status, changes and the web page
//	process      one POP's start, settings, drain, restart and upgrade
//	regions      requests that queue at a POP of a far region
//	replication  members, cluster keys, the last release, old files, and equal rows through faults
//	services     TCP and TLS services, and which clients they admit
//	sites        HTTP services: certificates, routes, the cache and limits
//	soak         keys, sleepers, limits and writes together, through random faults
//	storage      routing.db: changes by SQL, copies, damage and failing disks
//	webapps      real web apps and real clients
//
// A scenario is a text file in testdata/scenarios with one step per line. The harness defines the
// steps in words.go. The same scenarios run on loopback, in network namespaces and in containers.
// The time after "within" is that of an idle machine, and the variants check it. Beside other tests
// a step gets longer: see harness.TimeLimit.
//
//	start 3                  # starts POPs sa, us and eu, waits until they are a mesh
//	writing                  # from now on, rows are written on every POP
//	cut sa from us eu
//	within 30s sees us sa failed
//	heal
//	quiet
//	within 10s equal         # same rows, same digest
//	no-loss                  # no acknowledged write is lost, no row resurrected or invented
//
// Rules: tests use no address that another program may have, wait only for
// conditions with a deadline, and end all their processes. A test that fails
// prints one line of state and the log of each of its POPs.
//
// Tests of single functions are in the packages of those functions.
package clustertests
