//go:build slow

// Package webapps tests HTTP services with real apps and real clients, most from Debian: Django under
// gunicorn, Node, WordPress, oauth2-proxy and Python's servers for gRPC and WebSockets; curl, h2load and Chromium.
// Each app has only the proxy setting that its own manual names. The apps are in testdata.
//
// The POPs listen at the ports 80 and 443 of loopback addresses, so the tests need root on Linux.
// A test that lacks a package skips, and names it:
//
//	EDGEPROXY_TEST=all go test -tags slow -v ./cluster-tests/webapps
//
// With -short, the long streams last 3 s instead of 90 s, and the uploads have 200 MB instead of 2 GB.
package webapps
