package certstore

import (
	"context"
	"path/filepath"
	"testing"
	"testing/synctest"
	"time"
)

// Run detects changes within two polls.
func TestRun(t *testing.T) {
	dir := t.TempDir()
	old, next := makeCert(t, certOptions{}, "a.example"), makeCert(t, certOptions{}, "a.example")
	writePair(t, dir, "a", old)
	synctest.Test(t, func(t *testing.T) {
		s := openStore(t, dir)
		ctx, stop := context.WithCancel(t.Context())
		done := make(chan error)
		go func() { done <- s.Run(ctx) }()
		writePair(t, dir, "a", next)
		time.Sleep(pollInterval + time.Millisecond)
		wantServed(t, s, "a.example", next)
		remove(t, filepath.Join(dir, "a.crt"))
		remove(t, filepath.Join(dir, "a.key"))
		time.Sleep(2 * pollInterval)
		wantServed(t, s, "a.example", pemPair{})
		stop()
		if err := <-done; err != nil {
			t.Error(err)
		}
	})
}

// FuzzFiles checks that reading any files returns either a certificate or an error with a message.
func FuzzFiles(f *testing.F) {
	m := makeCert(f, certOptions{key: ecdsaKey()}, "a.example")
	f.Add(m.cert, m.key)
	f.Add(append(m.cert, m.key...), []byte(nil))
	f.Add(makeCert(f, certOptions{ca: true, key: ecdsaKey()}).cert, []byte("-----BEGIN "))
	dir := f.TempDir()
	f.Fuzz(func(t *testing.T, cert, key []byte) {
		writePair(t, dir, "a", pemPair{cert, key})
		found, err := new(finder).find(dir, time.Now())
		if err != nil {
			t.Fatal(err)
		}
		for _, c := range found {
			if (c.err == nil) != (c.cert.PrivateKey != nil) || c.err != nil && c.err.Error() == "" {
				t.Errorf("%v, %v", c.cert.Leaf, c.err)
			}
		}
	})
}
