// Package clustertests tests whole POPs from outside: with the built program,
// real processes, real sockets and the real sqlite3. Package harness starts
// the POPs, backends and clients.
//
// Tests of a whole mesh are scenarios: text files in testdata/scenarios with
// one step per line and comments after #. The harness defines the steps, in
// stage.go and words.go. The same scenarios run with processes on loopback (most are slowTests),
// in network namespaces (EDGEPROXY_TEST=netns, root on Linux) and in containers
// (EDGEPROXY_TEST=lab, root and Docker on Linux). TestNemesis makes up its own.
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

import (
	"testing"

	"github.com/edgeproxy/edgeproxy/cluster-tests/internal/harness"
)

func TestMain(m *testing.M) {
	harness.SlowTests = slowTests
	harness.Main(m)
}
