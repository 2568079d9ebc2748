// Package licenses holds the licences and notices of everything in the released programs.
//
// The tests generate all.txt. Run "go generate" here after a change of the linked modules, LICENSE or NOTICE.
// The packages and the downloads of a release have the same file as LICENSES.txt.
package licenses

import _ "embed"

//go:generate go test -run TestTextCoversAllReleasedBuilds -update

// Text is the same in every build, so it also names modules that only other builds link.
//
//go:embed all.txt
var Text string
