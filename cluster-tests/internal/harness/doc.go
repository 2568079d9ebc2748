// Package harness runs whole POPs, with their backends, clients and networks, for the tests in
// cluster-tests. [Main] builds edgeproxy once, and each [POP] is a process of it.
//
//	p := harness.NewPOP(t, "EDGEPROXY_REGION=us")  // nothing runs yet
//	p.Seed(t, harness.StartBackend(t, "sa-1", "sa").Row())
//	p.Start(t)                                     // waits until it is ready
//	c := p.ConnectToBackend(t, "200.160.2.3")      // c.Backend is the backend that answered
//	p.SQL(t, "UPDATE backends SET healthy = 0")
//	p.Stop(t)                                      // SIGTERM; the end of the test does it too
//
// [NewMesh] starts several POPs on loopback. [NewNetMesh] gives each a network namespace, so that a
// test can cut them off. A [Stage] plays scenarios that are written as text.
//
// Functions that take a testing.TB end the test if they fail, and the end of the test stops
// what they started. Functions that return an error are conditions for [Eventually].
//
// In a [Mesh], [POP.MustRun], [POP.SQL], [POP.Change] and [POP.Register] return when all POPs serve by the write.
// barrier.go has the exceptions. [POP.Run], [POP.RunCommand], [POP.Write] and [POP.Request] never wait.
//
// What only the tests of one topic need stays in their files.
package harness
