package proxy

import (
	"runtime"
	"sync"
	"testing"
	"time"

	"golang.org/x/sys/unix"
)

// threadCPUs returns the CPUs on which the calling thread may run.
func threadCPUs(t *testing.T) (set unix.CPUSet) {
	if err := unix.SchedGetaffinity(0, &set); err != nil {
		t.Error(err)
	}
	return set
}

// TestEachPinHasItsOwnCPU: as many goroutines as there are CPUs get one each, and one more gets none.
func TestEachPinHasItsOwnCPU(t *testing.T) {
	all := threadCPUs(t)
	got, end := make(chan unix.CPUSet), make(chan struct{})
	var wg sync.WaitGroup
	defer wg.Wait()
	defer close(end)
	seen := map[unix.CPUSet]bool{}
	for i := range all.Count() + 1 {
		wg.Go(func() {
			var pin cpuPin
			pin.acquire(all.Count())
			defer pin.release()
			got <- threadCPUs(t)
			<-end
		})
		set := <-got
		if extra := i == all.Count(); extra && set != all || !extra && (set.Count() != 1 || seen[set]) {
			t.Errorf("goroutine %d may run on %x of %x", i, set, all)
		}
		seen[set] = true
	}
}

func TestPinnedOnlyWhileAllWorkersAreBusy(t *testing.T) {
	runtime.LockOSThread() // to look at the same thread after a release
	defer runtime.UnlockOSThread()
	all := threadCPUs(t)
	cpus := all.Count()
	if cpus < 2 || cpus != Workers() {
		t.Skip("needs two CPUs or more, and a worker for each")
	}
	w := &worker{server: &Server{}, now: time.Now()}
	defer w.pin.release()
	for _, step := range []struct {
		name            string
		after           time.Duration
		awake, wantCPUs int
		off             bool
	}{
		{"just woken", time.Hour, cpus, cpus, false},
		{"busy for a while", pinInterval, cpus, 1, false},
		{"another worker sleeps", pinInterval, cpus - 1, cpus, false},
		{"busy again", pinInterval, cpus, 1, false},
		{"more workers than CPUs", pinInterval, cpus + 1, cpus, false},
		{"turned off", pinInterval, cpus, cpus, true},
	} {
		w.settings = &Settings{PinWorkers: !step.off}
		w.now = w.now.Add(step.after)
		w.server.awakeWorkers.Store(int32(step.awake))
		w.updatePin()
		if set := threadCPUs(t); set.Count() != step.wantCPUs {
			t.Errorf("%s: may run on %d CPUs, want %d", step.name, set.Count(), step.wantCPUs)
		}
	}
}
