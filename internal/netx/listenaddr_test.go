package netx

import "testing"

// TestCompare: which addresses bind the same, and which cannot be bound side by side.
func TestCompare(t *testing.T) {
	for _, c := range []struct {
		a, b          string
		same, overlap bool
	}{
		{":80", "0.0.0.0:80", true, true},
		{":80", "[::]:80", true, true},
		{"localhost:80", "127.0.0.1:80", true, true},
		{"127.0.0.1:80", ":80", false, true},
		{"127.0.0.1:80", "192.0.2.1:80", false, false},
		{":80", ":81", false, false},
		{"off", ":80", false, false},
	} {
		if same, overlap := SameAddr(c.a, c.b), AddrsOverlap(c.b, c.a); same != c.same || overlap != c.overlap {
			t.Errorf("%s and %s: the same %v, overlap %v", c.a, c.b, same, overlap)
		}
	}
}
