package proxy

import (
	"runtime"
	"sync"
	"time"

	"golang.org/x/sys/unix"
)

// pinInterval is how long a worker must be awake before it is pinned, and how often that is decided again.
const pinInterval = 10 * time.Millisecond

// pinnedCPUs holds the CPUs to which a worker of this process is pinned.
var pinnedCPUs struct {
	sync.Mutex
	set unix.CPUSet
}

// cpuPin keeps a goroutine on a CPU that no other worker is pinned to. On a busy machine, the kernel
// often runs two workers on one CPU, and the clients of one then wait for a whole time slice of the other.
// The zero value is not pinned. All calls must come from one goroutine.
type cpuPin struct {
	held    bool
	cpu     int
	allowed unix.CPUSet // the thread's CPUs before it was pinned
}

// acquire pins the calling goroutine. It does nothing if the kernel refuses, or if the number of CPUs
// differs from that of the busy workers: with spare CPUs the kernel chooses better.
func (p *cpuPin) acquire(busyWorkers int) {
	if p.held {
		return
	}
	runtime.LockOSThread() // also keeps new threads from inheriting the pin
	p.held = unix.SchedGetaffinity(0, &p.allowed) == nil && p.allowed.Count() == busyWorkers && p.moveToFreeCPU()
	if !p.held {
		runtime.UnlockOSThread()
	}
}

// moveToFreeCPU restricts the thread to the first allowed CPU without a worker, and reports whether it could.
func (p *cpuPin) moveToFreeCPU() bool {
	if !p.reserveCPU() {
		return false
	}
	var only unix.CPUSet
	only.Set(p.cpu)
	if unix.SchedSetaffinity(0, &only) != nil {
		p.freeCPU()
		return false
	}
	return true
}

// reserveCPU sets p.cpu. It returns false if all allowed CPUs have a worker.
func (p *cpuPin) reserveCPU() bool {
	pinnedCPUs.Lock()
	defer pinnedCPUs.Unlock()
	for cpu, left := 0, p.allowed; left.Count() > 0; cpu++ {
		if left.IsSet(cpu) && !pinnedCPUs.set.IsSet(cpu) {
			pinnedCPUs.set.Set(cpu)
			p.cpu = cpu
			return true
		}
		left.Clear(cpu)
	}
	return false
}

func (p *cpuPin) freeCPU() {
	pinnedCPUs.Lock()
	defer pinnedCPUs.Unlock()
	pinnedCPUs.set.Clear(p.cpu)
}

// release undoes acquire. It does nothing if the goroutine is not pinned.
func (p *cpuPin) release() {
	if !p.held {
		return
	}
	p.held = false
	var current unix.CPUSet // differs from the pin if the operator has moved the thread meanwhile
	if unix.SchedGetaffinity(0, &current) == nil && current.Count() == 1 && current.IsSet(p.cpu) {
		_ = unix.SchedSetaffinity(0, &p.allowed) // cannot fail: it includes the current CPU
	}
	p.freeCPU()
	runtime.UnlockOSThread()
}

// updatePin pins the worker while there is a busy worker for every CPU, and releases it otherwise.
func (w *worker) updatePin() {
	if w.pinDecided.IsZero() {
		w.pinDecided = w.now
	}
	if w.now.Sub(w.pinDecided) < pinInterval {
		return
	}
	w.pinDecided = w.now
	if awake := int(w.server.awakeWorkers.Load()); w.settings.PinWorkers && awake > 1 && awake == Workers() {
		w.pin.acquire(awake)
	} else {
		w.pin.release()
	}
}
