package memtune_test

import (
	"context"
	"runtime/metrics"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/internal/memtune"
)

var sink []byte

var sample = make([]metrics.Sample, 1)

// metric does not allocate. A collection that it started would take the place of the forced one.
func metric(name string) uint64 {
	sample[0].Name = name
	metrics.Read(sample)
	return sample[0].Value.Uint64()
}

func TestRoomForGarbageOnlyWhileBusy(t *testing.T) {
	t.Setenv("GOGC", "")
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	go memtune.Run(ctx)
	for metric("/gc/heap/goal:bytes") < 16<<20 || metric("/gc/gogc:percent") == 100 {
		if sink = make([]byte, 1024); ctx.Err() != nil {
			t.Fatal("a busy process gets no room for garbage")
		}
	}
	cancel() // ends the busy time as a pause does
	for limit := time.Now().Add(time.Minute); metric("/gc/gogc:percent") != 100 || metric("/gc/cycles/forced:gc-cycles") == 0; {
		if time.Now().After(limit) {
			t.Fatal("the room for garbage is kept")
		}
	}
}

func TestOperatorsGOGCIsKept(t *testing.T) {
	t.Setenv("GOGC", "50")
	ctx, cancel := context.WithTimeout(t.Context(), 10*time.Second)
	defer cancel()
	if memtune.Run(ctx); ctx.Err() != nil {
		t.Error("Run did not return at once")
	}
}
