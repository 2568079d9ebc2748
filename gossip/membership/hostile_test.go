package membership_test

import (
	"bytes"
	"compress/lzw"
	"crypto/aes"
	"crypto/cipher"
	"encoding/binary"
	"io"
	"math/rand/v2"
	"net"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/gossip/membership"
	"github.com/edgeproxy/edgeproxy/internal/testkit/needs"
)

// encrypt returns memberlist's cipher text under key(1). In version 0 the receiver removes padding.
func encrypt(version byte, plain, authenticated []byte) []byte {
	block, err := aes.NewCipher(key(1))
	if err != nil {
		panic(err)
	}
	gcm, err := cipher.NewGCM(block)
	if err != nil {
		panic(err)
	}
	nonce := make([]byte, gcm.NonceSize())
	return append(append([]byte{version}, nonce...), gcm.Seal(nil, nonce, plain, authenticated)...)
}

// encryptedStream returns the frame with which memberlist's encrypted streams start.
func encryptedStream(version byte, plain []byte) []byte {
	header := binary.BigEndian.AppendUint32([]byte{10}, uint32(len(plain)+29))
	return append(header, encrypt(version, plain, header)...)
}

// badPadding returns 16 bytes of which the last one says that 200 are padding.
func badPadding() []byte {
	b := make([]byte, 16)
	b[15] = 200
	return b
}

// Invalid packets and streams, with and without the key, must not crash the process, end the
// membership or flood the log.
func TestHostilePackets(t *testing.T) {
	needs.Slow(t)
	t.Parallel()
	a := start(t, membership.Config{Node: "a", Keys: [][]byte{key(1)}, Timing: fastTiming})
	b := start(t, membership.Config{Node: "b", Keys: [][]byte{key(1)}, Timing: fastTiming, Join: []string{a.Addr().String()}})
	b.waitFor(t, "a=alive b=alive")
	udp, err := net.Dial("udp", a.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	defer udp.Close()
	send := func(frame []byte) {
		c, err := net.Dial("tcp", a.Addr().String())
		if err != nil {
			t.Fatal(err)
		}
		defer c.Close()
		_, _ = c.Write(frame)
		_ = c.(*net.TCPConn).CloseWrite()
		_ = c.SetReadDeadline(time.Now().Add(testTimeout))
		_, _ = io.Copy(io.Discard, c)
	}
	const seed = 11
	rnd := rand.New(rand.NewPCG(seed, 0))
	noise := func() []byte {
		b := make([]byte, rnd.IntN(1500))
		for i := range b {
			b[i] = byte(rnd.Uint32())
		}
		return b
	}
	frames := [][]byte{
		encryptedStream(1, nil), encryptedStream(0, badPadding()), // memberlist panics on both
		{10, 0xff, 0xff, 0xff, 0xff, 1}, {10, 0, 0, 0}, {244, 255}, {9, 0x80}, {6}, {},
	}
	for _, f := range frames {
		send(f)
		_, _ = udp.Write(f)
	}
	large, small := compressionBomb(t, 55_000), compressionBomb(t, 1_000)
	for range 20 {
		_, _ = udp.Write(encrypt(1, large, nil))
		_, _ = udp.Write(encrypt(1, small, nil))
	}
	_, _ = udp.Write(encrypt(0, badPadding(), nil))
	_, _ = udp.Write(encrypt(1, nil, nil))
	for i := range 300 {
		n := noise()
		_, _ = udp.Write(n)
		_, _ = udp.Write(encrypt(1, n, nil))
		if i < 100 {
			send(n)
			send(encryptedStream(1, n))
			send(encryptedStream(1, append([]byte{byte(i % 14)}, n...)))
		}
	}
	a.waitFor(t, "a=alive b=alive") // it may hear from b late, after all these packets
	if err := b.SetTags(map[string]string{"after": "all"}); err != nil {
		t.Fatal(err)
	}
	eventually(t, "updates still arrive", testTimeout, func() bool { return a.member("b").Tags["after"] == "all" })
	if n := a.log.count(`"level":"warn"`); n > 150 {
		t.Errorf("%d warnings for some hundred bad packets", n)
	}
	if n := a.log.count(`"level":"error"`); n != 0 {
		t.Errorf("%d errors are logged, want none", n)
	}
	if n := a.log.count("decompressed message"); n != 0 {
		t.Errorf("%d packets were unpacked until they had 40 MB", n)
	}
}

// compressionBomb returns a compressed message of memberlist, {"Algo": 0, "Buf": ...} in
// MessagePack, of about this size. Unpacked, it is a much longer sequence of zeros.
func compressionBomb(t *testing.T, size int) []byte {
	t.Helper()
	var packed bytes.Buffer
	w := lzw.NewWriter(&packed, lzw.LSB, 8)
	for zeros := make([]byte, 64<<10); packed.Len() < size; {
		if _, err := w.Write(zeros); err != nil {
			t.Fatal(err)
		}
	}
	if err := w.Close(); err != nil {
		t.Fatal(err)
	}
	b := append([]byte{9, 0x82, 0xa4}, "Algo\x00\xa3Buf\xda"...)
	return append(binary.BigEndian.AppendUint16(b, uint16(packed.Len())), packed.Bytes()...)
}

// A peer that keeps many streams open must not prevent others from joining.
func TestManyStreams(t *testing.T) {
	needs.Slow(t)
	t.Parallel()
	a := start(t, membership.Config{Node: "a", Timing: fastTiming})
	for range 300 {
		c, err := net.Dial("tcp", a.Addr().String())
		if err != nil {
			t.Fatal(err)
		}
		defer c.Close()
	}
	// memberlist closes them after ten seconds.
	b := start(t, membership.Config{Node: "b", Timing: fastTiming, Join: []string{a.Addr().String()}})
	b.waitFor(t, "a=alive b=alive")
}
