package sni

import (
	"bytes"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"encoding/binary"
	"errors"
	"math/big"
	"strings"
	"testing"
	"time"
)

func selfSigned(t testing.TB) tls.Certificate {
	t.Helper()
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		t.Fatal(err)
	}
	template := &x509.Certificate{SerialNumber: big.NewInt(1), NotAfter: time.Now().Add(time.Hour), DNSNames: []string{"www.example.com"}}
	der, err := x509.CreateCertificate(rand.Reader, template, template, &key.PublicKey, key)
	if err != nil {
		t.Fatal(err)
	}
	return tls.Certificate{Certificate: [][]byte{der}, PrivateKey: key}
}

// vector returns b after its length, which takes n bytes.
func vector(n int, b ...byte) []byte {
	size := binary.BigEndian.AppendUint64(nil, uint64(len(b)))
	return append(size[8-n:], b...)
}

func extension(kind uint16, body []byte) []byte {
	return append(binary.BigEndian.AppendUint16(nil, kind), vector(2, body...)...)
}

// serverNames returns a server_name extension with these host names.
func serverNames(names ...string) []byte {
	var list []byte
	for _, name := range names {
		list = append(append(list, nameHost), vector(2, []byte(name)...)...)
	}
	return extension(extensionServerName, vector(2, list...))
}

// makeHello returns a ClientHello in one record. Without arguments it has no list of extensions at
// all.
func makeHello(extensions ...[]byte) []byte {
	body := append(make([]byte, 34), vector(1)...) // version, random, session
	body = append(body, vector(2, 0x13, 0x01)...)
	body = append(body, vector(1, 0)...)
	if extensions != nil {
		body = append(body, vector(2, bytes.Join(extensions, nil)...)...)
	}
	return record(append([]byte{typeClientHello}, vector(3, body...)...))
}

func record(body []byte) []byte { return append([]byte{typeHandshake, 3, 1}, vector(2, body...)...) }

func TestHandmade(t *testing.T) {
	for _, tt := range []struct {
		label string
		bytes []byte
		name  string
	}{
		{"no extensions", makeHello(), ""},
		{"an empty list of them", makeHello([]byte{}), ""},
		{"a name", makeHello(serverNames("a.example")), "a.example"},
		{"a dot at its end", makeHello(serverNames("a.example.")), "a.example"},
		{"an underscore", makeHello(serverNames("a_b.example")), "a_b.example"},
		{"GREASE around it", makeHello(extension(0x0a0a, nil), serverNames("a.example"), extension(0xfafa, []byte{0})), "a.example"},
		{"IPv4", makeHello(serverNames("192.0.2.1")), ""},
		{"IPv6", makeHello(serverNames("2001:db8::1")), ""},
		{"digits that are no address", makeHello(serverNames("1.2.3.4.5")), "1.2.3.4.5"},
		{"another type of name", makeHello(extension(0, vector(2, append(append([]byte{7}, vector(2, 'x')...), append([]byte{nameHost}, vector(2, 'y')...)...)...))), "y"},
	} {
		if got, need, err := Parse(tt.bytes, nil); err != nil || need != 0 || got.Name != tt.name {
			t.Errorf("%s: %q, need %d, %v; want %q", tt.label, got.Name, need, err, tt.name)
		}
	}
}

func TestRefused(t *testing.T) {
	sized := func(n int) []byte { return record(append([]byte{typeClientHello, 0, byte(n >> 8), byte(n)}, 0)) }
	cutShort := makeHello(serverNames("a.example"))
	cutShort[recordHeader+3]-- // the message ends one byte before its extensions
	for _, tt := range []struct {
		label string
		bytes []byte
		want  error
	}{
		{"HTTP", []byte("GET / HTTP/1.1\r\n"), ErrNotTLS},
		{"SSH", []byte("S"), ErrNotTLS},
		{"SSL 2", []byte("\x80\x2e\x01\x03\x01"), errSSL2},
		{"an alert", []byte(AlertDecodeError), ErrNotTLS},
		{"a version from the future", []byte{typeHandshake, 4}, ErrNotTLS},
		{"a ServerHello", record([]byte{2, 0, 0, 1, 0}), errNotHello},
		{"an empty record", record(nil), errRecordSize},
		{"a record too long", []byte{typeHandshake, 3, 1, 0x40, 0x01}, errRecordSize},
		{"an alert in the middle", append(record([]byte{typeClientHello, 0, 1}), AlertDecodeError...), errInterleaved},
		{"as long as can be and a byte", sized(MaxHello - recordHeader - handshakeHeader + 1), ErrTooLong},
		{"16 MiB", record([]byte{typeClientHello, 255, 255, 255}), ErrTooLong},
		{"cut short", cutShort, errLengths},
		{"nothing in it", record([]byte{typeClientHello, 0, 0, 0}), errLengths},
		{"half an extension", makeHello([]byte{0, 0, 0}), errLengths},
		{"an extension beyond the end", makeHello([]byte{0, 9, 0, 1}), errLengths},
		{"two lists of names", makeHello(serverNames("a.example"), serverNames("b.example")), errDuplicate},
		{"two names", makeHello(serverNames("a.example", "b.example")), errServerNames},
		{"no name in the list", makeHello(serverNames()), errServerNames},
		{"an empty name", makeHello(serverNames("")), errServerNames},
		{"no list", makeHello(extension(0, nil)), errLengths},
		{"a list longer than its extension", makeHello(extension(0, []byte{0, 9, 0, 0, 1, 'a'})), errLengths},
		{"NUL", makeHello(serverNames("a.example\x00.evil")), ErrName},
		{"a space", makeHello(serverNames("a example")), ErrName},
		{"a slash", makeHello(serverNames("../etc")), ErrName},
		{"an asterisk", makeHello(serverNames("*.example")), ErrName},
		{"UTF-8", makeHello(serverNames("bücher.example")), ErrName},
		{"an empty label", makeHello(serverNames("a..example")), ErrName},
		{"a dot at its beginning", makeHello(serverNames(".example")), ErrName},
		{"only a dot", makeHello(serverNames(".")), ErrName},
		{"a label of 64", makeHello(serverNames(strings.Repeat("a", 64))), ErrName},
		{"254 bytes", makeHello(serverNames(strings.Repeat("a.", 126) + "aa")), ErrName},
		{"a name of 10 KiB", makeHello(serverNames(strings.Repeat("a.", 5<<10) + "a")), ErrName},
		{"no protocols", makeHello(extension(16, vector(2))), errProtocols},
		{"an empty protocol", makeHello(extension(16, vector(2, 0))), errProtocols},
		{"half a protocol", makeHello(extension(16, vector(2, 5, 'h'))), errLengths},
	} {
		if got, need, err := Parse(tt.bytes, nil); !errors.Is(err, tt.want) || need != 0 || got.Name != "" {
			t.Errorf("%s: %q, need %d, %v; want %v", tt.label, got.Name, need, err, tt.want)
		}
	}
}

// A stream of records that never completes the hello is refused at MaxHello, whatever their size.
func TestBound(t *testing.T) {
	for _, size := range []int{1, 7, 1000} {
		message := append([]byte{typeClientHello, 0, 0x3f, 0xf0}, make([]byte, MaxHello)...)
		stream := splitRecords(record(message[:maxRecord]), size)
		var p Parser
		for have := 0; ; {
			_, need, err := p.Parse(stream[:have], nil)
			if errors.Is(err, ErrTooLong) {
				break
			}
			if err != nil || need <= 0 {
				t.Fatalf("after %d bytes: need %d, %v", have, need, err)
			}
			if have += need; have > MaxHello {
				t.Fatalf("asks for byte %d", have)
			}
		}
	}
	exact := makeHello(extension(21, make([]byte, MaxHello-len(makeHello(extension(21, nil))))))
	if _, need, err := Parse(exact, nil); len(exact) != MaxHello || need != 0 || err != nil {
		t.Errorf("%d bytes: need %d, %v", len(exact), need, err)
	}
}

func TestAllocations(t *testing.T) {
	named := realHellos(t)[3].bytes
	unnamed := makeHello()
	pieces := splitRecords(named, 100)
	scratch := make([]byte, 0, MaxHello)
	garbage := []byte("GET / HTTP/1.1\r\n")
	for _, tt := range []struct {
		label string
		bytes []byte
		want  float64
	}{{"named", named, 1}, {"unnamed", unnamed, 0}, {"in records", pieces, 1}, {"incomplete", named[:len(named)-1], 0}, {"garbage", garbage, 0}} {
		if got := testing.AllocsPerRun(100, func() { _, _, _ = Parse(tt.bytes, scratch) }); got > tt.want {
			t.Errorf("%s: %v allocations, want %v", tt.label, got, tt.want)
		}
	}
}

func BenchmarkParse(b *testing.B) {
	whole := realHellos(b)[3].bytes
	scratch := make([]byte, 0, MaxHello)
	for _, bb := range []struct {
		name   string
		stream []byte
	}{{"one record", whole}, {"records of 1 byte", splitRecords(whole, 1)}} {
		b.Run(bb.name, func(b *testing.B) {
			b.ReportAllocs()
			b.SetBytes(int64(len(bb.stream)))
			for b.Loop() {
				if _, need, err := Parse(bb.stream, scratch); need != 0 || err != nil {
					b.Fatal(need, err)
				}
			}
		})
	}
	// The worst case: as many records as possible, and a call for every byte.
	b.Run("byte by byte to the bound", func(b *testing.B) {
		stream := bytes.Repeat([]byte{typeHandshake, 3, 1, 0, 1, 0}, MaxHello/6)
		stream[5] = typeClientHello
		stream[17], stream[23] = 0x0a, 0xa7 // the last two bytes of the length: 2,727, one more than fits
		b.ReportAllocs()
		for b.Loop() {
			var p Parser
			for have := range len(stream) {
				if _, _, err := p.Parse(stream[:have], scratch); err != nil && !errors.Is(err, ErrTooLong) {
					b.Fatal(err)
				}
			}
		}
	})
}
