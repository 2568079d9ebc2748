package clustertests

import (
	"cmp"
	"context"
	"fmt"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"syscall"
	"testing"

	"github.com/edgeproxy/edgeproxy/internal/mockbackend"
	"github.com/edgeproxy/edgeproxy/internal/testhost"
)

// substrate runs the POPs of a scenario and causes faults. It belongs to one
// scenario; what it has created is removed when the test ends.
type substrate interface {
	// refuses returns why a fault cannot be caused here, or "" if it can.
	refuses(fault string) string
	// raise starts n POPs and waits until they form a mesh.
	raise(n int) *mesh
	// add makes one more POP, and starts it.
	add(m *mesh) *pop
	// power changes the state of a POP's process: run, stop, kill, pause or
	// resume. With upgrade another process takes over.
	power(p *pop, to string) error
	// change applies f to the link from one POP to another. heal removes all
	// faults of links.
	change(from, to int, f func(*link)) error
	heal() error
	// backends returns nine backends, three in each of three regions. They run
	// until the test ends, and the POPs have their rows.
	backends(m *mesh) (map[string]netip.AddrPort, error)
	// backend stops one of these backends, or starts it again at the same
	// address.
	backend(id string, up bool) error
	// call opens n connections to a POP at the same time, each from the next
	// address of a network, and returns the ids of the backends that answered.
	call(p *pop, from netip.Prefix, n int) ([]string, error)
	// visit connects to a POP as a client and returns an error unless a backend
	// answers.
	visit(p *pop) error
	// disk fills the disk of a POP, or frees it again.
	disk(p *pop, full bool) error
}

// processes is the common part of the substrates whose POPs are processes of
// this machine: loopback and namespaces.
type processes struct {
	t           testing.TB
	links       *links
	host        string // address of clients, and of backends if home is empty
	disks       bool   // each POP has its own disk
	mocks       map[string]*mockBackend
	backendHost string // address of backends; no other test gets their ports while they are down
}

// mockBackend is a backend that can be down for a while.
type mockBackend struct {
	id, region, addr string
	end              context.CancelFunc // nil if it is down
	ended            chan error         // receives the result of Serve
}

func (m *mockBackend) start() (netip.AddrPort, error) {
	b, err := mockbackend.NewTCP(mockbackend.Config{ID: m.id, Region: m.region})
	if err != nil {
		return netip.AddrPort{}, err
	}
	ln, err := net.Listen("tcp", m.addr)
	if err != nil {
		return netip.AddrPort{}, err
	}
	var ctx context.Context
	ctx, m.end = context.WithCancel(context.Background())
	m.addr, m.ended = ln.Addr().String(), make(chan error, 1)
	go func() { m.ended <- b.Serve(ctx, ln) }() // stop waits for it
	return addrOf(ln), nil
}

func (m *mockBackend) stop() error {
	if m.end == nil {
		return nil
	}
	m.end()
	m.end = nil
	return <-m.ended
}

func (s *processes) refuses(fault string) string {
	if fault == "disk" && (runtime.GOOS != "linux" || os.Getuid() != 0) {
		return "a disk of its own for each POP is a tmpfs, which only root on Linux can mount"
	}
	if fault == "upgrade" && runtime.GOOS != "linux" {
		return "only Linux gives us the process that an upgrade leaves behind"
	}
	return ""
}

func (s *processes) power(p *pop, to string) error {
	signals := map[string]syscall.Signal{"stop": syscall.SIGTERM, "kill": syscall.SIGKILL, "pause": syscall.SIGSTOP, "resume": syscall.SIGCONT}
	if to == "run" {
		p.launch(s.t)
		s.resumeAtEnd(p)
		p.waitFor(s.t, func() error { _, _, err := p.readiness(); return err })
		return nil
	}
	if to == "upgrade" {
		return p.upgradeAndFollow(s.t)
	}
	if err := p.cmd.Process.Signal(signals[to]); err != nil {
		return fmt.Errorf("%s: %w", to, err)
	}
	if to == "stop" || to == "kill" {
		if code := p.wait(s.t, waitTimeout); to == "stop" && code != 0 {
			return fmt.Errorf("it ended with %s after SIGTERM, want 0", p.cmd.ProcessState)
		}
	}
	return nil
}

// resumeAtEnd resumes the POP's process when the test ends, because a paused process
// cannot shut down.
func (s *processes) resumeAtEnd(p *pop) {
	s.t.Cleanup(func() { _ = p.cmd.Process.Signal(syscall.SIGCONT) })
}

func (s *processes) change(from, to int, f func(*link)) error {
	s.links.change(from, to, f)
	return nil
}

func (s *processes) heal() error {
	s.links.heal()
	return nil
}

func (s *processes) backends(m *mesh) (map[string]netip.AddrPort, error) {
	all, rows := map[string]netip.AddrPort{}, []row{}
	s.mocks = map[string]*mockBackend{}
	for _, region := range []string{"sa", "us", "eu"} {
		for i := range 3 {
			id := fmt.Sprintf("%s-node-%d", region, i+1)
			m := &mockBackend{id: id, region: region, addr: cmp.Or(s.backendHost, s.host) + ":0"}
			addr, err := m.start()
			if err != nil {
				return nil, err
			}
			s.mocks[id] = m
			s.t.Cleanup(func() {
				if err := m.stop(); err != nil {
					s.t.Error(err)
				}
			})
			r := row{id: id, app: "myapp", region: region, addr: addr, healthy: 1, weight: 1, soft: 50, hard: 100}
			if i == 0 {
				r.weight = 2
			}
			all[id], rows = r.addr, append(rows, r)
		}
	}
	return all, m.pops[0].write(insertSQL(rows...))
}

func (s *processes) backend(id string, up bool) error {
	m := s.mocks[id]
	if m == nil {
		return fmt.Errorf("no backend %q", id)
	}
	err := m.stop()
	if up && err == nil {
		_, err = m.start()
	}
	return err
}

func (s *processes) call(p *pop, from netip.Prefix, n int) ([]string, error) {
	var out strings.Builder
	call := mockbackend.Call{Addr: reachableAddr(p.listenAddr()), From: from, N: n, Timeout: waitTimeout}
	if err := call.Do(s.t.Context(), &out); err != nil {
		return nil, err
	}
	return backendIDs(out.String())
}

// backendIDs returns the ids of the backends in a list of greetings, one on each
// line.
func backendIDs(lines string) (who []string, err error) {
	for line := range strings.Lines(lines) {
		m := greetingPattern.FindStringSubmatch(line)
		if m == nil {
			return who, fmt.Errorf("strange greeting %q", line)
		}
		who = append(who, m[1])
	}
	return who, nil
}

func (s *processes) visit(p *pop) error {
	from, _ := clientNetwork("nowhere")
	v, err := p.dialBackend(from.Addr().String())
	if err != nil {
		return err
	}
	defer v.Close()
	return v.echo("hello")
}

// diskSize is enough for a routing database with some ten thousand rows and its
// WAL, and is soon filled.
const diskSize = 64 << 20

func (s *processes) disk(p *pop, full bool) error {
	filler := filepath.Join(p.dir, "filler")
	if !full {
		return os.Remove(filler)
	}
	f, err := os.Create(filler)
	if err != nil {
		return err
	}
	defer f.Close()
	block := make([]byte, 64<<10)
	for size := len(block); size > 0; size /= 2 { // to the last byte
		for range 2 * diskSize / size {
			if _, err = f.Write(block[:size]); err != nil {
				break
			}
		}
	}
	if err == nil {
		return fmt.Errorf("the disk of %s has no end", p.Node)
	}
	return nil
}

// commonSettings returns the settings that POPs have on every substrate.
func commonSettings(region string) []string {
	return []string{"EDGEPROXY_NODE_ID=pop-" + region, "EDGEPROXY_BINDING_TTL_SECS=600", "EDGEPROXY_PROXY_PROTOCOL=on",
		"EDGEPROXY_APP=myapp", "EDGEPROXY_DRAIN_SECS=2"}
}

// configurePOP gives a POP the common settings, and its own disk if there are any.
func (s *processes) configurePOP(p *pop) {
	p.env = append(p.env, commonSettings(p.setting("EDGEPROXY_REGION"))...)
	p.setEnv("EDGEPROXY_TRUSTED_PROXIES", s.host)
	if s.disks {
		mountDisk(s.t, p.dir)
	}
}

// loopback runs POPs as processes on this machine. On Linux, where the loopback
// interface has enough addresses, there is a relay in front of each POP.
type loopback struct {
	processes
	relays *relays
}

func newLoopback(t testing.TB, seed uint64, disks bool) *loopback {
	l := newLinks(seed)
	return &loopback{processes{t: t, links: l, host: "127.0.0.1", backendHost: testhost.New(), disks: disks}, newRelays(t, l)}
}

func (s *loopback) refuses(fault string) string {
	switch fault {
	case "cut", "delay", "loss":
		if runtime.GOOS != "linux" {
			return "loopback has one address here, and relays need one for each POP"
		}
	}
	return s.processes.refuses(fault)
}

func (s *loopback) raise(n int) *mesh {
	m := planMesh(s.t, n)
	for _, p := range m.pops {
		s.place(p)
	}
	m.start(s.t)
	for _, p := range m.pops {
		s.keepAddresses(p)
	}
	return m
}

func (s *loopback) add(m *mesh) *pop {
	p := m.add(s.t)
	s.place(p)
	p.start(s.t)
	s.keepAddresses(p)
	return p
}

func (s *loopback) place(p *pop) {
	s.configurePOP(p)
	if err := s.relays.add(p); err != nil {
		s.t.Fatal(err)
	}
}

// keepAddresses makes a POP use the same addresses after a restart, because clients go
// on to use them.
func (s *loopback) keepAddresses(p *pop) {
	p.setEnv("EDGEPROXY_API_ADDR", p.API)
	p.setEnv("EDGEPROXY_LISTEN_ADDR", p.Listen)
	s.resumeAtEnd(p)
}
