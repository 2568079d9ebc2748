package needs

import (
	"os"
	"slices"
	"strings"
	"sync"
	"testing"
)

// isLanding reports whether the tests run for a plain .ci/run. They then may use all that EDGEPROXY_TEST=all allows.
func isLanding() bool { return os.Getenv("EDGEPROXY_TEST") == "landing" }

// landingTests has the names of the running tests that have declared Landing.
var landingTests sync.Map

// chooseForLanding skips a test in a landing, unless the test or one of its parents has declared Landing.
func chooseForLanding(t testing.TB, needs []Need) {
	t.Helper()
	switch {
	case !isLanding() || isInLandingTest(t.Name()):
	case slices.ContainsFunc(needs, func(n Need) bool { return n.landing }):
		landingTests.Store(t.Name(), true)
		t.Cleanup(func() { landingTests.Delete(t.Name()) })
	case slices.ContainsFunc(needs, func(n Need) bool { return n.level == levelVariants }): // Check skips it, as it does with "all"
	default:
		t.Attr(AttrLeftOut, "true")
		t.Skipf("the test does not declare Landing; EDGEPROXY_TEST=all runs it")
	}
}

// isInLandingTest reports whether a test or one of its parents is in landingTests.
func isInLandingTest(name string) bool {
	for end := len(name); end > 0; end = strings.LastIndex(name[:end], "/") {
		if _, found := landingTests.Load(name[:end]); found {
			return true
		}
	}
	return false
}
