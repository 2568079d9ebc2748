//go:build slow

// Package regions tests the option --regional-queues between POPs that are far apart. A request that waits for its
// slot at a POP of the backend's region is a guest, and that POP is its home.
//
// Each POP has a network namespace, so the tests need root on Linux:
//
//	EDGEPROXY_TEST=all go test -tags slow -v ./cluster-tests/regions
package regions
