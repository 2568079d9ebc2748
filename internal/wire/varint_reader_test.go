package wire_test

import (
	"testing"

	"github.com/edgeproxy/edgeproxy/internal/wire"
)

func TestMalformedMessages(t *testing.T) {
	for name, c := range map[string]struct {
		message string
		read    func(r *wire.Reader) bool // reports whether the result is zero
	}{
		"no byte":              {"", func(r *wire.Reader) bool { return r.Byte() == 0 }},
		"half a number":        {"\x80", func(r *wire.Reader) bool { return r.Uvarint() == 0 }},
		"not the shortest":     {"\x81\x00", func(r *wire.Reader) bool { return r.Uvarint() == 0 }},
		"signed, not shortest": {"\x82\x00", func(r *wire.Reader) bool { return r.Varint() == 0 }},
		"more than 64 bits":    {"\xff\xff\xff\xff\xff\xff\xff\xff\xff\x02", func(r *wire.Reader) bool { return r.Uvarint() == 0 }},
		"too few bytes":        {"abc", func(r *wire.Reader) bool { return r.Bytes(4) == nil }},
		"too few elements":     {"\x02abc", func(r *wire.Reader) bool { return r.Count(2) == 0 }},
	} {
		r := wire.Reader{Rest: []byte(c.message)}
		if !c.read(&r) || r.Err == nil || len(r.Rest) > 0 {
			t.Errorf("%s: error %v, rest %q", name, r.Err, r.Rest)
		}
	}
}
