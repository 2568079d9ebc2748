package retirement_test

import (
	"bytes"
	"fmt"
	"math"
	"slices"
	"strings"
	"testing"

	"github.com/edgeproxy/edgeproxy/crdt"
	"github.com/edgeproxy/edgeproxy/crdt/retirement"
	"pgregory.net/rapid"
)

func TestListsKeepEveryHead(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		prefix := strings.Repeat("é", rapid.IntRange(0, 55).Draw(t, "prefix"))
		random := rapid.SliceOfN(rapid.Uint64Range(1, retirement.MaxHead), 1, 20).Draw(t, "numbers")
		var heads []crdt.Range
		for i := range rapid.IntRange(1, 3000).Draw(t, "heads") {
			n := random[i%len(random)]
			heads = append(heads, crdt.Range{Origin: crdt.Origin{Node: fmt.Sprintf("%x%s", n+uint64(i), prefix), Epoch: uint32(n)}, To: n})
		}
		var decoded []crdt.Range
		for rest := heads; len(rest) > 0; {
			var marker crdt.Origin
			var list []byte
			marker, list, rest = retirement.Encode(rest)
			again, part, err := retirement.Decode(list)
			if err != nil || again != marker || !retirement.IsMarker(marker) || len(part) == 0 {
				t.Fatalf("the markers are %v and %v, for %d heads: %v", marker, again, len(part), err)
			}
			decoded = append(decoded, part...)
		}
		if !slices.Equal(decoded, heads) {
			t.Fatalf("%d heads of %d are left, or they differ", len(decoded), len(heads))
		}
	})
}

var invalidLists = map[string]string{
	"empty":                  "",
	"cut off":                "\x05\x00\x03ab",
	"epoch above 32 bits":    "\x80\x80\x80\x80\x10",
	"epoch below 0":          "\x05\x00\x01a\x06\x01",
	"head 0":                 "\x05\x00\x01a\x00\x00",
	"empty name":             "\x05\x00\x00\x00\x01",
	"name that is not text":  "\x05\x00\x01\xff\x00\x01",
	"prefix of no name":      "\x05\x01\x01a\x00\x01",
	"name that grows":        "\x05\x00\x7f" + strings.Repeat("a", 127) + "\x00\x01\x7f\x02aa\x00\x01",
	"more than MaxHeads":     "\x05" + strings.Repeat("\x00\x01a\x00\x01", retirement.MaxHeads+1),
	"more than MaxBytes":     "\x05" + strings.Repeat("\x00\x64"+strings.Repeat("a", 100)+"\x00\x01", retirement.MaxBytes/100),
	"head beyond the limits": "\x05\x00\x01a\x00\xff\xff\xff\xff\xff\xff\xff\xff\x7f",
}

func TestInvalidLists(t *testing.T) {
	for name, list := range invalidLists {
		if _, heads, err := retirement.Decode([]byte(list)); err == nil {
			t.Errorf("%s: %d heads", name, len(heads))
		}
	}
}

// FuzzDecode: a list that is accepted stays within the limits, and peers accept each of its heads.
func FuzzDecode(f *testing.F) {
	_, list, _ := retirement.Encode([]crdt.Range{{Origin: crdt.Origin{Node: "edge-1", Epoch: math.MaxUint32}, To: 5}, {Origin: crdt.Origin{Node: "edge-2"}, To: 1}})
	f.Add(list)
	for _, list := range invalidLists {
		f.Add([]byte(list))
	}
	f.Fuzz(func(t *testing.T, list []byte) {
		marker, heads, err := retirement.Decode(bytes.Clone(list))
		if err != nil {
			return
		}
		isNewer := func(r crdt.Range) bool { return r.Origin.Epoch > marker.Epoch }
		if len(heads) > retirement.MaxHeads || slices.ContainsFunc(heads, isNewer) {
			t.Fatalf("the marker %v stands for %v", marker, heads)
		}
		if d, _, err := crdt.DecodeDelta(crdt.Delta{Ranges: heads}.Append(nil)); err != nil || !slices.Equal(d.Ranges, heads) {
			t.Fatalf("a peer reads %v as %v: %v", heads, d.Ranges, err)
		}
	})
}

func TestCapacity(t *testing.T) {
	for name, want := range map[string]int{"edge-1a2b3c4d": 18_724, strings.Repeat("a", 63): 5538} {
		if got := retirement.Capacity(crdt.VersionVector{{Node: name}: 1}); got != want {
			t.Errorf("%d origins like %s fit, want %d", got, name, want)
		}
	}
}
