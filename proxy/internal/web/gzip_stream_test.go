package web_test

import (
	"bytes"
	"compress/gzip"
	"fmt"
	"io"
	"math/rand/v2"
	"sync"
	"testing"

	"github.com/edgeproxy/edgeproxy/proxy/internal/web"
)

func decode(encoded []byte) ([]byte, error) {
	r, err := gzip.NewReader(bytes.NewReader(encoded))
	if err != nil {
		return nil, err
	}
	return io.ReadAll(r)
}

func TestStreamsThatShareCompressorsStayApart(t *testing.T) {
	var pool web.GzipPool
	var streams sync.WaitGroup
	for i := range 3 * web.GzipCompressors {
		s := pool.Open()
		streams.Go(func() {
			defer s.Close()
			var plain, encoded []byte
			for j, last := 0, i%5; j <= last; j++ {
				piece := bytes.Repeat(fmt.Appendf(nil, "a line of stream %d\n", i), (i+j)%4*100)
				if j == 2 { // it grows when it is encoded
					_, _ = rand.NewChaCha8([32]byte{}).Read(piece) // never fails
				}
				plain = append(plain, piece...)
				encoded = append(encoded, s.Encode(piece, j == last)...)
				if got, err := decode(encoded); !bytes.Equal(got, plain) || (err == nil) != (j == last) && len(encoded) > 0 {
					t.Errorf("stream %d, piece %d: decoded %d of %d bytes: %v", i, j, len(got), len(plain), err)
				}
			}
		})
	}
	streams.Wait()
}

func TestStreamKeepsItsHistoryUnlessItShares(t *testing.T) {
	var pool web.GzipPool
	noise := make([]byte, 2000)
	_, _ = rand.NewChaCha8([32]byte{}).Read(noise) // never fails
	noise = fmt.Appendf(nil, "%x%[1]x", noise)
	first := pool.Open()
	encoded := first.Encode(bytes.Clone(noise), false)
	again := first.Encode(bytes.Clone(noise), false)
	if len(again) > len(encoded)/10 {
		t.Errorf("a piece takes %d bytes, and %d when it is repeated", len(encoded), len(again))
	}
	for range web.GzipCompressors - 1 {
		pool.Open()
	}
	second := pool.Open()
	if got, err := decode(second.Encode(bytes.Clone(noise), true)); err != nil || !bytes.Equal(got, noise) {
		t.Errorf("the second stream of a compressor: %v", err)
	}
	encoded = append(append(encoded, again...), first.Encode(bytes.Clone(noise), true)...)
	if got, err := decode(encoded); err != nil || !bytes.Equal(got, bytes.Repeat(noise, 3)) {
		t.Errorf("the first stream of a compressor: %v", err)
	}
}
