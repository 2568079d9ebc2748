package sqlite

import (
	"os"
	"testing"

	"pgregory.net/rapid"
)

// checkProperty is rapid.Check for properties that use this package's test helpers. If a
// helper failed the outer test, rapid would neither shrink the case nor print its seed.
func checkProperty(t *testing.T, property func(testing.TB, *rapid.T)) {
	t.Helper()
	rapid.Check(t, func(r *rapid.T) { property(propertyT{t, r}, r) })
}

// propertyT is a test whose failures, cleanups and directories belong to one random case.
type propertyT struct {
	testing.TB
	r *rapid.T
}

func (t propertyT) Error(args ...any)                 { t.r.Error(args...) }
func (t propertyT) Errorf(format string, args ...any) { t.r.Errorf(format, args...) }
func (t propertyT) Fatal(args ...any)                 { t.r.Fatal(args...) }
func (t propertyT) Fatalf(format string, args ...any) { t.r.Fatalf(format, args...) }
func (t propertyT) Cleanup(f func())                  { t.r.Cleanup(f) }

func (t propertyT) TempDir() string {
	dir, err := os.MkdirTemp("", "edgeproxy-test-")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { os.RemoveAll(dir) })
	return dir
}
