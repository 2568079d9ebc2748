package spool_test

import (
	"bytes"
	"crypto/rand"
	"testing"

	"github.com/edgeproxy/edgeproxy/proxy/internal/spool"
	"pgregory.net/rapid"
)

func randomBytes(n int) []byte {
	b := make([]byte, n)
	rand.Read(b)
	return b
}

// contents reads a buffer as a request's body does.
func contents(t rapid.TB, b *spool.Buffer) []byte {
	all := make([]byte, b.Len())
	for offset := 0; offset < len(all); {
		n, err := b.Copy(all[offset:], int64(offset))
		if err != nil {
			t.Fatal(err)
		}
		offset += n
	}
	return all
}

func TestUploadsKeepTheirBytesWhileTheyShareMemory(t *testing.T) {
	dir, source := t.TempDir(), randomBytes(1<<20)
	rapid.Check(t, func(t *rapid.T) {
		limits := spool.Limits{BodyMemory: 64 << 10, Spill: rapid.Int64Range(0, 300<<10).Draw(t, "memory"), Body: rapid.Int64Range(0, 400<<10).Draw(t, "body"),
			Client: 1 << 30, ClientFiles: 9, Disk: 1 << 30}
		store := spool.NewStore(dir, limits, newDescriptors(9))
		buffers, want := [2]spool.Buffer{store.NewUploadBuffer(client), store.NewUploadBuffer(client)}, [2][]byte{}
		for step, size := range rapid.SliceOfN(rapid.IntRange(0, 40<<10), 0, 20).Draw(t, "writes") {
			i, piece := step%2, source[step*1000:][:size]
			want[i] = append(want[i], piece...)
			if !buffers[i].Append(piece) {
				break
			}
		}
		for i := range buffers {
			if !bytes.Equal(contents(t, &buffers[i]), want[i]) {
				t.Fatalf("buffer %d has other bytes", i)
			}
			buffers[i].Release()
		}
		if st := store.Stats(); st.Bytes != 0 {
			t.Fatalf("after the release: %+v", st)
		}
		if limits.Spill >= limits.BodyMemory && !fitsIntoMemory(store, source[:limits.BodyMemory]) {
			t.Fatal("released memory is still counted")
		}
	})
}

func TestBytesStayAfterRelease(t *testing.T) {
	store, want := spool.NewStore("", spool.DefaultLimits, nil), randomBytes(32<<10)
	first, second := store.NewMemoryBuffer(64<<10), store.NewMemoryBuffer(64<<10)
	first.Append(want)
	got := first.Bytes()
	first.Release()
	second.Append(make([]byte, len(want)))
	if !bytes.Equal(got, want) {
		t.Error("another buffer has overwritten the bytes")
	}
}

func fitsIntoMemory(store *spool.Store, body []byte) bool {
	b := store.NewBuffer(client)
	defer b.Release()
	return b.Append(body) && b.Bytes() != nil
}

func TestUploadIsWrittenInBatches(t *testing.T) {
	limits := spool.DefaultLimits
	limits.Reserve = 0
	store, sizes := spool.NewStore(t.TempDir(), limits, newDescriptors(1)), map[int64]bool{}
	b := store.NewUploadBuffer(client)
	defer b.Release()
	for range 64 {
		b.Append(make([]byte, 16<<10))
		sizes[store.Stats().Bytes] = true
	}
	if len(sizes) > 5 {
		t.Errorf("for 1 MB, the file has had the sizes %v", sizes)
	}
}
