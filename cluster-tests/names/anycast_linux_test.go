package names

import (
	"bufio"
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/cluster-tests/internal/harness"
	"github.com/edgeproxy/edgeproxy/internal/testkit/needs"
)

const anycastAddr = "192.0.2.1"

// bgpConfigs contains configurations of BGP daemons, as in docs/reference/dns.md. They announce the addresses of
// the interface edgeproxy0.
var bgpConfigs = map[string]string{
	"bird": `router id 198.51.100.2;
protocol device { scan time 1; }
protocol direct anycast { ipv4; interface "edgeproxy0"; }
protocol bgp upstream {
	local 198.51.100.2 as 64512;
	neighbor 198.51.100.1 as 64513;
	hold time 9;
	graceful restart off;
	ipv4 { import none; export where proto = "anycast"; next hop self; };
}
`,
	"frr": `router bgp 64512
 bgp graceful-restart-disable
 neighbor 198.51.100.1 remote-as 64513
 neighbor 198.51.100.1 timers 3 9
 neighbor 198.51.100.1 advertisement-interval 0
 address-family ipv4 unicast
  redistribute connected route-map anycast
  neighbor 198.51.100.1 prefix-list anycast out
  neighbor 198.51.100.1 prefix-list nothing in
 exit-address-family
!
route-map anycast permit 10
 match interface edgeproxy0
!
ip prefix-list anycast permit 192.0.2.1/32
ip prefix-list nothing deny any
`,
}

const routerConfig = `router id 198.51.100.1;
protocol device { }
protocol bgp pop {
	local 198.51.100.1 as 64513;
	neighbor 198.51.100.2 as 64512;
	ipv4 { import all; export none; };
}
`

// bgpRouter is a router to which a POP's machine announces routes. BIRD runs there.
type bgpRouter struct{ namespace, socket string }

// startBGP runs a BGP daemon on the machine of a POP, and a router beside it, until they have a session.
func startBGP(t *testing.T, p *harness.POP, speaker string) *bgpRouter {
	t.Helper()
	dir := t.TempDir()
	r := &bgpRouter{p.Netns + "r", dir + "/router.ctl"}
	harness.MustRunTool(t, "ip", "netns", "add", r.namespace)
	t.Cleanup(func() { _ = harness.IP("netns", "del", r.namespace) })
	harness.MustRunTool(t, "ip", "link", "add", "up0", "netns", p.Netns, "type", "veth", "peer", "name", "down0", "netns", r.namespace)
	for space, end := range map[string][2]string{p.Netns: {"up0", "198.51.100.2/24"}, r.namespace: {"down0", "198.51.100.1/24"}} {
		harness.MustRunTool(t, "ip", "-n", space, "addr", "add", end[1], "dev", end[0])
		harness.MustRunTool(t, "ip", "-n", space, "link", "set", end[0], "up")
		harness.MustRunTool(t, "ip", "-n", space, "link", "set", "lo", "up")
	}
	run := func(space string, args ...string) {
		harness.StartServer(t, exec.Command("ip", append([]string{"netns", "exec", space}, args...)...))
	}
	config := dir + "/speaker.conf"
	harness.Overwrite(t, config, []byte(bgpConfigs[speaker]))
	harness.Overwrite(t, dir+"/router.conf", []byte(routerConfig))
	run(r.namespace, "bird", "-f", "-c", dir+"/router.conf", "-s", r.socket)
	if speaker == "bird" {
		run(p.Netns, "bird", "-f", "-c", config, "-s", dir+"/speaker.ctl")
	} else {
		if err := os.Chmod(filepath.Dir(dir), 0o755); err != nil { // FRR drops its privileges and must still read dir
			t.Fatal(err)
		}
		harness.MustRunTool(t, "chown", "-R", "frr:frr", dir)
		socket := dir + "/zebra.sock"
		run(p.Netns, "/usr/lib/frr/zebra", "-f", config, "-i", dir+"/zebra.pid", "-z", socket, "--vty_socket", dir)
		harness.Eventually(t, harness.WaitTimeout, func() error { _, err := os.Stat(socket); return err })
		run(p.Netns, "/usr/lib/frr/bgpd", "-f", config, "-i", dir+"/bgpd.pid", "-z", socket, "--vty_socket", dir)
	}
	harness.Eventually(t, time.Minute, func() error { return r.checkOutput("show protocols pop", "Established") })
	return r
}

// checkOutput sends a command to the router's BIRD. It returns an error unless the output contains want.
func (r *bgpRouter) checkOutput(question, want string) error {
	out, err := exec.Command("birdc", append([]string{"-s", r.socket}, strings.Fields(question)...)...).CombinedOutput()
	if err == nil && !strings.Contains(string(out), want) {
		err = fmt.Errorf("%s: %s, want %q", question, out, want)
	}
	return err
}

func (r *bgpRouter) checkRoute() error { return r.checkOutput("show route", anycastAddr+"/32") }

func (r *bgpRouter) checkNoRoute() error {
	if r.checkRoute() == nil {
		return errors.New("there is a route")
	}
	return nil
}

// TestAnycast: a BGP daemon beside the POP announces the anycast address while the POP can serve.
func TestAnycast(t *testing.T) {
	needs.Declare(t, needs.Stopwatch, needs.Root, needs.Debian("bird2", "frr", "iputils-ping"))
	for _, speaker := range []string{"bird", "frr"} {
		t.Run(speaker, func(t *testing.T) { testAnycast(t, speaker) })
	}
}

func testAnycast(t *testing.T, speaker string) {
	needs.Declare(t)
	s := harness.NewNamespaces(t, harness.SeedOf(t), false)
	m := harness.PlanMesh(t, 2)
	for _, p := range m.POPs {
		s.Place(p)
		p.SetEnv("EDGEPROXY_ANYCAST", anycastAddr)
	}
	p, other := m.POPs[0], m.POPs[1]
	p.SetEnv("EDGEPROXY_LISTEN_ADDR", ":8080") // also at the anycast address
	r := startBGP(t, p, speaker)
	m.Start(t)
	if err := r.checkNoRoute(); err != nil {
		t.Errorf("before there is a backend: %v", err)
	}
	addr := harness.StartBackendOn(t, "b", "sa", s.Host)
	p.SQL(t, harness.InsertSQL(harness.BackendRow("b", "sa", addr)))
	harness.Eventually(t, harness.WaitTimeout, r.checkRoute)
	if err := r.checkOutput("show route all", "BGP.next_hop: 198.51.100.2"); err != nil {
		t.Error(err)
	}

	began := time.Now()
	other.MustRun(t, "pop", "drain", p.Node)
	harness.Eventually(t, harness.WaitTimeout, r.checkNoRoute)
	t.Logf("in maintenance the route is gone after %s", time.Since(began).Round(time.Millisecond))
	harness.MustRunTool(t, "ip", "-n", r.namespace, "route", "add", anycastAddr, "via", "198.51.100.2")
	if out, err := exec.Command("ip", "netns", "exec", r.namespace, "ping", "-c1", "-W5", anycastAddr).CombinedOutput(); err != nil {
		t.Errorf("in maintenance the address does not answer those who come all the same: %s", out)
	}
	other.MustRun(t, "pop", "enable", p.Node)
	harness.Eventually(t, harness.WaitTimeout, r.checkRoute)
	testAnycastUpgrade(t, p, r)

	testAnycastInterfaceDeleted(t, p, r)
	r.checkRouteWithdrawn(t, "a POP that hangs", 4*time.Second, func() error { return syscall.Kill(p.PID, syscall.SIGSTOP) })
	if err := syscall.Kill(p.PID, syscall.SIGCONT); err != nil {
		t.Fatal(err)
	}
	harness.Eventually(t, harness.WaitTimeout, r.checkRoute)
	r.checkRouteWithdrawn(t, "a POP that was killed", 4*time.Second, func() error { return syscall.Kill(p.PID, syscall.SIGKILL) })
	p.Start(t)
	harness.Eventually(t, harness.WaitTimeout, r.checkRoute)
	if speaker == "bird" {
		testAnycastStop(t, p, r)
		return
	}
	r.checkRouteWithdrawn(t, "a cable that was cut", 9*time.Second, func() error { // BGP's hold time
		return harness.IP("netns", "exec", r.namespace, "nft", "add table inet cut; add chain inet cut in { type filter hook input priority 0; policy drop; }")
	})
}

// testAnycastInterfaceDeleted deletes the interface, as an operator may by mistake. The POP must create
// it again. The POP is paused until the route is gone, because it can be too quick for the router to notice.
func testAnycastInterfaceDeleted(t *testing.T, p *harness.POP, r *bgpRouter) {
	t.Helper()
	if err := syscall.Kill(p.PID, syscall.SIGSTOP); err != nil {
		t.Fatal(err)
	}
	err := harness.IP("-n", p.Netns, "link", "del", "edgeproxy0")
	if err == nil {
		err = harness.WaitFor(harness.WaitTimeout, r.checkNoRoute)
	}
	if err := errors.Join(err, syscall.Kill(p.PID, syscall.SIGCONT)); err != nil {
		t.Fatal(err)
	}
	harness.Eventually(t, harness.WaitTimeout, r.checkRoute)
}

// checkRouteWithdrawn causes a fault and checks that the route is gone within this time, plus 2 s for the BGP daemons.
func (r *bgpRouter) checkRouteWithdrawn(t *testing.T, what string, within time.Duration, fault func() error) {
	t.Helper()
	began := time.Now()
	if err := fault(); err != nil {
		t.Fatal(err)
	}
	harness.Eventually(t, harness.WaitTimeout, r.checkNoRoute)
	took := time.Since(began)
	t.Logf("the route of %s is gone after %s", what, took.Round(time.Millisecond))
	if took > harness.TimeLimit(t, within+2*time.Second) {
		t.Errorf("that is more than %s and 2 s", within)
	}
}

// dialBackend connects to the anycast address from the router.
func (r *bgpRouter) dialBackend() (*harness.ClientConn, error) {
	runtime.LockOSThread()
	back, err := harness.EnterNamespace("/proc/thread-self/ns/net", "/var/run/netns/"+r.namespace)
	if err != nil {
		return nil, err // the thread stays locked, so it ends with its goroutine
	}
	c, err := net.DialTimeout("tcp", anycastAddr+":8080", 5*time.Second)
	back()
	runtime.UnlockOSThread()
	if err != nil {
		return nil, err
	}
	v := &harness.ClientConn{TCPConn: c.(*net.TCPConn), R: bufio.NewReader(c), Backend: "b"}
	if line, err := v.R.ReadString('\n'); err != nil || !harness.GreetingPattern.MatchString(line) {
		v.Close()
		return nil, fmt.Errorf("greeting %q, %w", line, err)
	}
	return v, nil
}

// testAnycastStop stops a POP. The route must go at once, but the POP serves clients that still come for
// as long as resolvers may return its address.
func testAnycastStop(t *testing.T, p *harness.POP, r *bgpRouter) {
	t.Helper()
	began := time.Now()
	r.checkRouteWithdrawn(t, "a POP that stops", time.Second, func() error { return syscall.Kill(p.PID, syscall.SIGTERM) })
	withdrawn := time.Now()
	for time.Since(began) < 2*time.Minute {
		v, err := r.dialBackend()
		if err != nil {
			break
		}
		v.Close()
		<-time.After(250 * time.Millisecond)
	}
	if took := time.Since(began); took < 30*time.Second || took > harness.TimeLimit(t, 40*time.Second) {
		t.Errorf("a POP that stops serves for %s, want 35 s", took)
	}
	if took := time.Since(withdrawn); took < 20*time.Second {
		t.Errorf("a POP that stops serves for only %s after its route is gone", took)
	}
}

// testAnycastUpgrade upgrades a POP. Its route, its connections and the BGP session must survive.
func testAnycastUpgrade(t *testing.T, p *harness.POP, r *bgpRouter) {
	t.Helper()
	const connections = 1000
	var open []*harness.ClientConn
	defer func() { harness.CloseAll(open) }()
	for range connections {
		v, err := r.dialBackend()
		if err != nil {
			t.Fatalf("after %d connections: %v", len(open), err)
		}
		open = append(open, v)
	}
	sessionBegan := func() time.Time { // BIRD computes this anew each time, so it varies by some ms
		out, err := exec.Command("birdc", "-s", r.socket, "show", "protocols", "pop").Output()
		fields := strings.Fields(string(out))
		up := slices.Index(fields, "up")
		if err != nil || up < 0 || fields[len(fields)-1] != "Established" {
			t.Fatalf("%s, %v", out, err)
		}
		at, err := time.Parse("15:04:05", fields[up+1])
		if err != nil {
			t.Fatal(err)
		}
		return at
	}
	before := sessionBegan()
	lost, upgraded := make(chan error, 1), make(chan struct{})
	go func() {
		var err error
		for err == nil {
			select {
			case <-upgraded:
				lost <- nil
				return
			case <-time.After(50 * time.Millisecond):
				err = r.checkRoute()
			}
		}
		lost <- err
	}()
	p.Upgrade(t)
	<-time.After(5 * time.Second) // longer than the lifetime of the address, which the POP must renew
	close(upgraded)
	if err := <-lost; err != nil {
		t.Errorf("during an upgrade: %v", err)
	}
	if after := sessionBegan(); after.Sub(before).Abs() > time.Second {
		t.Errorf("the BGP session of %s ended, and a new one began at %s", before.Format(time.TimeOnly), after.Format(time.TimeOnly))
	}
	for _, v := range open {
		v.CheckAlive(t)
	}
}

// TestAnycastFaultEverywhere: if no POP can serve, at least half of the POPs still announce the address
// at all times, because the health checks may be wrong.
func TestAnycastFaultEverywhere(t *testing.T) {
	needs.Declare(t, needs.Root)
	m, net := harness.PlanNetMesh(t, 5, "EDGEPROXY_ANYCAST="+anycastAddr)
	m.Start(t)
	announcing := func() (n int) {
		t.Helper()
		for _, p := range m.POPs {
			n += int(p.Metric(t, "edgeproxy_anycast_announced"))
		}
		return n
	}
	m.POPs[0].SQL(t, harness.InsertSQL(harness.BackendRow("b", "sa", harness.StartBackendOn(t, "b", "sa", net.HostAddr()))))
	harness.Eventually(t, harness.WaitTimeout, func() error {
		if n := announcing(); n != len(m.POPs) {
			return fmt.Errorf("%d POPs announce the address", n)
		}
		return nil
	})
	m.POPs[0].MustRun(t, "backend", "disable", "b")
	var least int
	harness.Eventually(t, harness.WaitTimeout, func() error {
		if least = announcing(); least > 3 {
			return fmt.Errorf("%d POPs still announce the address", least)
		}
		return nil
	})
	for end := time.Now().Add(10 * time.Second); time.Now().Before(end); <-time.After(200 * time.Millisecond) {
		least = min(least, announcing())
	}
	if least != 3 {
		t.Errorf("at least %d of %d POPs announced the address, want 3", least, len(m.POPs))
	}
}
