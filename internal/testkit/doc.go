// Package testkit has the aids that the tests of several packages share: certificates, loopback addresses, and connections
// and temporary files in memory. The product does not import it.
//
// Aids that know the mesh are beside their subject, in mesh/meshtest and crdt/crdttest.
package testkit
