//go:build linux

package main

import "time"

// faultsFrom is the time in a trace at which the first fault begins.
const faultsFrom = 3 * time.Second

// row is what happens to the first backend of a site.
type row struct {
	name       string
	isCarried  bool // each backend is at the loopback address of a further proxy
	isHarmless bool // the backend keeps its sessions, so its visitors should stay
	begin      func(*site) (end func())
	length     time.Duration // of the fault; 0: until all clients have ended
	times      int           // how often it comes, 4 s apart
}

func (r row) String() string { return r.name }

var allRows = []row{
	{name: "app-killed", begin: (*site).killApp, times: 1},
	{name: "app-frozen", begin: (*site).freezeApp, times: 1},
	{name: "machine-off", begin: lose(100), times: 1},
	{name: "pop-off", isCarried: true, begin: lose(100), times: 1},
	{name: "pauses", isHarmless: true, begin: lose(100), length: 900 * time.Millisecond, times: 3},
	{name: "long-pause", isHarmless: true, begin: lose(100), length: 2500 * time.Millisecond, times: 1},
	{name: "loss", isHarmless: true, begin: lose(3), times: 1},
}

// lose returns a fault in which the lines of the backend's host lose this share of their packets.
func lose(percent float64) func(*site) func() {
	return func(s *site) func() {
		s.setLoss(percent)
		return func() { s.setLoss(0) }
	}
}

func (s *site) killApp() (restart func()) {
	s.backends[0].stop()
	return func() { s.err = s.backends[0].start() }
}

func (s *site) freezeApp() (thaw func()) {
	s.backends[0].frozen.Lock()
	return s.backends[0].frozen.Unlock
}
