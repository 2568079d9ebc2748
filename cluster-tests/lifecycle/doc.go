//go:build slow

// Package lifecycle tests that clients are served whatever an operator does. Three POPs have a
// service of each kind, and steady clients use each service at each POP. Then events happen, one
// after the other: upgrades, restarts, changed options and so on. One table says which failures an
// event may cause. Any other failure of any client fails the test. In every step, status must warn
// within 15 s if steady clients fail, and the warning must end within 75 s of the repair. A visitor
// without a password asks every POP for a protected page all the time, and must never get it. In one
// group, the same applies to client certificates and forward authentication (logins_linux_test.go).
//
// Clients ask fast around an event, and slowly in between (pace_linux_test.go). Limits on time do not
// count the stalls of a busy machine (clock_linux_test.go).
//
// It needs root, iproute2, nftables, php-fpm and sqlite3 on Linux:
//
//	EDGEPROXY_TEST=all go test -tags slow -v ./cluster-tests/lifecycle
//	EDGEPROXY_TEST=all go test -tags slow -v ./cluster-tests/lifecycle -run /expel -events 'upgrade|restart'
//
// To add
//
//   - a group: list its events in groups (lifecycle_linux_test.go). A group has a mesh of its own,
//     and takes at most 8 minutes beside the other tests.
//   - an event: write a function (events_linux_test.go), and give it rows in the table (allowed_test.go).
//   - a kind of service: add it to services (services_linux_test.go), and give it a column in the table.
//   - an option of services: add it to optionChanges (options_linux_test.go).
//
// The table allows only what follows from the event itself, such as a refused connection at a POP
// that does not run. A fault of the product is mended, and never gets a cell.
package lifecycle
