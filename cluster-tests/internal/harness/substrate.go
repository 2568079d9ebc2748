package harness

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
	"github.com/edgeproxy/edgeproxy/internal/testkit"
)

// Substrate runs the POPs of a scenario and causes faults. It belongs to one
// scenario; what it has created is removed when the test ends.
type Substrate interface {
	// Refuses returns why a fault cannot be caused here, or "" if it can.
	Refuses(fault string) string
	// Raise starts n POPs and waits until they form a mesh.
	Raise(n int) *Mesh
	// add makes one more POP, and starts it.
	add(m *Mesh) *POP
	// power changes the state of a POP's process: run, stop, kill, pause or
	// resume. With upgrade another process takes over.
	power(p *POP, to string) error
	// Change applies f to the link from one POP to another. heal removes all
	// faults of links.
	Change(from, to int, f func(*Link)) error
	heal() error
	// backends returns nine backends, three in each of three regions. They run
	// until the test ends, and the POPs have their rows.
	backends(m *Mesh) (map[string]netip.AddrPort, error)
	// backend stops one of these backends, or starts it again at the same
	// address.
	backend(id string, up bool) error
	// call opens n connections to a POP at the same time, each from the next
	// address of a network, and returns the ids of the backends that answered.
	call(p *POP, from netip.Prefix, n int) ([]string, error)
	// visit connects to a POP as a client and returns an error unless a backend
	// answers.
	visit(p *POP) error
	// disk fills the disk of a POP, or frees it again.
	disk(p *POP, full bool) error
}

// Processes is the common part of the substrates whose POPs are processes of
// this machine: loopback and namespaces.
type Processes struct {
	t           testing.TB
	links       *links
	Host        string   // address of clients, and of backends if backendHost is empty
	Env         []string // further settings of each POP
	disks       bool     // each POP has its own disk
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
	return AddrOf(ln), nil
}

func (m *mockBackend) stop() error {
	if m.end == nil {
		return nil
	}
	m.end()
	m.end = nil
	return <-m.ended
}

func (s *Processes) Refuses(fault string) string {
	if fault == "disk" && (runtime.GOOS != "linux" || os.Getuid() != 0) {
		return "a disk of its own for each POP is a tmpfs, which only root on Linux can mount"
	}
	if fault == "upgrade" && runtime.GOOS != "linux" {
		return "only Linux gives us the process that an upgrade leaves behind"
	}
	return ""
}

func (s *Processes) power(p *POP, to string) error {
	signals := map[string]syscall.Signal{"stop": syscall.SIGTERM, "kill": syscall.SIGKILL, "pause": syscall.SIGSTOP, "resume": syscall.SIGCONT}
	if to == "run" {
		p.Launch(s.t)
		s.resumeAtEnd(p)
		p.WaitFor(s.t, func() error { _, _, err := p.readiness(); return err })
		return nil
	}
	if to == "upgrade" {
		return p.upgradeAndFollow(s.t)
	}
	if err := p.Cmd.Process.Signal(signals[to]); err != nil {
		return fmt.Errorf("%s: %w", to, err)
	}
	if to == "stop" || to == "kill" {
		if code := p.Wait(s.t, WaitTimeout); to == "stop" && code != 0 {
			return fmt.Errorf("it ended with %s after SIGTERM, want 0", p.Cmd.ProcessState)
		}
	}
	return nil
}

// resumeAtEnd resumes the POP's process when the test ends, because a paused process
// cannot shut down.
func (s *Processes) resumeAtEnd(p *POP) {
	s.t.Cleanup(func() { _ = p.Cmd.Process.Signal(syscall.SIGCONT) })
}

func (s *Processes) Change(from, to int, f func(*Link)) error {
	s.links.change(from, to, f)
	return nil
}

func (s *Processes) heal() error {
	s.links.heal()
	return nil
}

func (s *Processes) backends(m *Mesh) (map[string]netip.AddrPort, error) {
	all, rows := map[string]netip.AddrPort{}, []Row{}
	s.mocks = map[string]*mockBackend{}
	for _, region := range []string{"sa", "us", "eu"} {
		for i := range 3 {
			id := fmt.Sprintf("%s-node-%d", region, i+1)
			m := &mockBackend{id: id, region: region, addr: cmp.Or(s.backendHost, s.Host) + ":0"}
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
			r := Row{ID: id, App: "myapp", Region: region, Addr: addr, Healthy: 1, Weight: 1, Soft: 50, Hard: 100}
			if i == 0 {
				r.Weight = 2
			}
			all[id], rows = r.Addr, append(rows, r)
		}
	}
	return all, m.POPs[0].Write(InsertSQL(rows...))
}

func (s *Processes) backend(id string, up bool) error {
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

func (s *Processes) call(p *POP, from netip.Prefix, n int) ([]string, error) {
	var out strings.Builder
	call := mockbackend.Call{Addr: ReachableAddr(p.ListenAddr()), From: from, N: n, Timeout: WaitTimeout}
	if err := call.Do(s.t.Context(), &out); err != nil {
		return nil, err
	}
	return backendIDs(out.String())
}

// backendIDs returns the ids of the backends in a list of greetings, one on each
// line.
func backendIDs(lines string) (who []string, err error) {
	for line := range strings.Lines(lines) {
		m := GreetingPattern.FindStringSubmatch(line)
		if m == nil {
			return who, fmt.Errorf("strange greeting %q", line)
		}
		who = append(who, m[1])
	}
	return who, nil
}

func (s *Processes) visit(p *POP) error {
	from, _ := ClientNetwork("nowhere")
	v, err := p.DialBackend(from.Addr().String())
	if err != nil {
		return err
	}
	defer v.Close()
	return v.Echo("hello")
}

// diskSize is enough for a routing database with some ten thousand rows and its
// WAL, and is soon filled.
const diskSize = 64 << 20

func (s *Processes) disk(p *POP, full bool) error { return p.setDiskFull(full) }

func (p *POP) setDiskFull(full bool) error {
	filler := filepath.Join(p.Dir, "filler")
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
func (s *Processes) configurePOP(p *POP) {
	p.links = s.links
	p.Env = append(p.Env, commonSettings(p.Setting("EDGEPROXY_REGION"))...)
	p.Env = append(p.Env, s.Env...)
	p.SetEnv("EDGEPROXY_TRUSTED_PROXIES", s.Host)
	if s.disks {
		mountDisk(s.t, p.Dir)
	}
}

// Loopback runs POPs as processes on this machine. On Linux, where the loopback
// interface has enough addresses, there is a relay in front of each POP.
type Loopback struct {
	Processes
	relays *relays
}

func NewLoopback(t testing.TB, seed uint64, disks bool) *Loopback {
	l := newLinks(seed)
	return &Loopback{Processes{t: t, links: l, Host: "127.0.0.1", backendHost: testkit.NewHost(), disks: disks}, newRelays(t, l)}
}

func (s *Loopback) Refuses(fault string) string {
	switch fault {
	case "cut", "delay", "loss":
		if !testkit.HasManyHosts() {
			return "loopback has one address here, and relays need one for each POP"
		}
	}
	return s.Processes.Refuses(fault)
}

func (s *Loopback) Raise(n int) *Mesh {
	m := PlanMesh(s.t, n)
	for _, p := range m.POPs {
		s.Place(p)
	}
	m.Start(s.t)
	for _, p := range m.POPs {
		s.keepAddresses(p)
	}
	return m
}

func (s *Loopback) add(m *Mesh) *POP {
	p := m.Add(s.t)
	s.Place(p)
	p.Start(s.t)
	s.keepAddresses(p)
	return p
}

func (s *Loopback) Place(p *POP) {
	s.configurePOP(p)
	if !testkit.HasManyHosts() {
		return // the POPs talk directly
	}
	if err := s.relays.add(p); err != nil {
		s.t.Fatal(err)
	}
}

// keepAddresses makes a POP use the same addresses after a restart, because clients go
// on to use them.
func (s *Loopback) keepAddresses(p *POP) {
	p.SetEnv("EDGEPROXY_API_ADDR", p.API)
	p.SetEnv("EDGEPROXY_LISTEN_ADDR", p.Listen)
	s.resumeAtEnd(p)
}
