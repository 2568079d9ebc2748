package spool_test

import (
	"bytes"
	"errors"
	"io"
	"math"
	"math/rand/v2"
	"net/netip"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"

	"github.com/edgeproxy/edgeproxy/proxy/internal/spool"
	"pgregory.net/rapid"
)

// descriptors has as many as its value says.
type descriptors struct{ atomic.Int64 }

func (d *descriptors) TakeDescriptor() error {
	if d.Add(-1) < 0 {
		d.Add(1)
		return errors.New("no descriptor")
	}
	return nil
}

func (d *descriptors) ReleaseDescriptor() { d.Add(1) }

func newDescriptors(n int64) *descriptors {
	d := new(descriptors)
	d.Store(n)
	return d
}

var (
	small  = spool.Limits{BodyMemory: 10, Spill: 100, Memory: 100, Body: 100, Client: 150, ClientFiles: 2, Disk: 250}
	client = netip.MustParseAddr("203.0.113.7")
)

// fill appends single bytes until the buffer is full, and returns how many have fitted.
func fill(b *spool.Buffer) (n int) {
	for b.Append([]byte{1}) {
		n++
	}
	return n
}

func TestLimitsOfBodyClientAndPOP(t *testing.T) {
	dir, free := t.TempDir(), newDescriptors(9)
	store := spool.NewStore(dir, small, free)
	var all []*spool.Buffer
	for _, c := range []struct {
		client string
		fits   int
		fault  bool
	}{{"2001:db8::1", 100, false}, {"2001:db8::2", 50, false}, {"2001:db8::3", 10, false}, {"2001:db8:0:1::1", 100, false}, {"203.0.113.7", 10, true}} {
		b := new(store.NewBuffer(netip.MustParseAddr(c.client)))
		if n, fault := fill(b), store.Stats().Fault; n != c.fits || (fault != nil) != c.fault {
			t.Errorf("%+v: %d bytes fit, fault %v", c, n, fault)
		}
		all = append(all, b)
	}
	if names, err := os.ReadDir(dir); len(names) > 0 || err != nil {
		t.Errorf("the directory has %v: %v", names, err)
	}
	for _, b := range all {
		b.Release()
	}
	if st := store.Stats(); st.Bytes != 0 || st.Overflows != 5 || free.Load() != 9 || fill(new(store.NewMemoryBuffer(1000))) < 64 {
		t.Errorf("after the release: %+v, %d descriptors", st, free.Load())
	}
}

func TestBufferWithoutAFileNamesTheCause(t *testing.T) {
	noRoom := small
	noRoom.Reserve = math.MaxInt64
	for cause, store := range map[string]*spool.Store{
		"MB free":       spool.NewStore(t.TempDir(), noRoom, newDescriptors(1)),
		"no such file":  spool.NewStore(filepath.Join(t.TempDir(), "gone"), small, newDescriptors(1)),
		"no descriptor": spool.NewStore(t.TempDir(), small, newDescriptors(0)),
	} {
		if n, st := fill(new(store.NewBuffer(client))), store.Stats(); n != 10 || st.Bytes != 0 || st.Fault == nil || !strings.Contains(st.Fault.Error(), cause) {
			t.Errorf("%s: %d bytes fit: %+v", cause, n, st)
		}
	}
}

func TestPipePassesAllBytesWhateverTheLimits(t *testing.T) {
	dir := t.TempDir()
	rapid.Check(t, func(t *rapid.T) {
		limit := rapid.Int64Range(0, 300)
		store := spool.NewStore(dir, spool.Limits{BodyMemory: limit.Draw(t, "body memory"), Spill: limit.Draw(t, "memory"),
			Body: limit.Draw(t, "body"), Client: 1000, ClientFiles: 1, Disk: limit.Draw(t, "disk")}, newDescriptors(1))
		pipe := spool.NewPipe(store.NewBuffer(client))
		writes := rapid.SliceOfN(rapid.SliceOfN(rapid.Byte(), 0, 60), 0, 60).Draw(t, "writes")
		go func() {
			var err error
			for i := 0; i < len(writes) && err == nil; i++ {
				_, err = pipe.Write(writes[i])
			}
			pipe.EndWith(err)
		}()
		var got []byte
		var err error
		for n := 0; err == nil; {
			piece := make([]byte, 1+rand.IntN(50))
			n, err = pipe.Read(piece)
			got = append(got, piece[:n]...)
		}
		if pipe.Close(); err != io.EOF || !bytes.Equal(got, bytes.Join(writes, nil)) || store.Stats().Bytes != 0 {
			t.Fatalf("read %v, %v; %+v", got, err, store.Stats())
		}
	})
}

// TestFullPipeMovesAtItsReadersPace: a server would end an answer that nothing reads until the pipe is empty.
func TestFullPipeMovesAtItsReadersPace(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		pipe := spool.NewPipe(spool.NewStore(t.TempDir(), small, newDescriptors(1)).NewBuffer(client))
		defer pipe.Close()
		var written atomic.Int64
		go func() {
			for err := error(nil); err == nil; written.Add(10) {
				_, err = pipe.Write(make([]byte, 10))
			}
		}()
		for read := int64(0); read < 1000; read += 10 {
			synctest.Wait()
			if ahead := written.Load() - read; ahead < 100 || ahead > 110 {
				t.Fatalf("after %d bytes, the writer is %d ahead", read, ahead)
			}
			if _, err := io.ReadFull(pipe, make([]byte, 10)); err != nil {
				t.Fatal(err)
			}
		}
	})
}
