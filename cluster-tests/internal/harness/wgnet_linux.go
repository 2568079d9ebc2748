package harness

import (
	"fmt"
	"net"
	"net/netip"
	"os"
	"os/exec"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"

	"github.com/edgeproxy/edgeproxy/internal/testkit/needs"
)

// WGNet is a mesh of POPs with an overlay, and plain devices, each in its own
// network namespace. All their interfaces can be called wg0, because every
// namespace has its own /var/run/wireguard. That directory stays when a process
// in the namespace ends.
//
//	here ----- bridge ----- eth0 POP 0      wg0 10.50.…
//	             +--------- eth0 POP 1      wg0
//	             +--------- eth0 device 0   wg0 (wireguard-go, configured by wg)
//
// The underlay is IPv4 in 10.1xx; the overlay is 10.50.0.0/16 and a ULA.
type WGNet struct {
	*Network
	*Mesh
	t              testing.TB
	Mode           string
	UAPI           []string   // directory mounted at /var/run/wireguard, by namespace
	Wrappers       [][]string // command that runs each POP; usually none
	plainDevices   []*PlainDevice
	freeNamespaces int // number of free namespaces for plain devices
}

// WGPort is the UDP port at which all POPs and devices listen for packets of
// the overlay, each at its own address.
const WGPort = 51820

// EachMode runs a test with the overlay in each mode, in parallel: with an interface, and in
// user space.
func EachMode(t *testing.T, do func(t *testing.T, mode string)) {
	EachInterface(t, do)
	runInMode(t, "netstack", do)
}

// EachInterface runs a test in each mode in which the overlay has an interface:
// a TUN device, and the kernel's WireGuard if there is any.
func EachInterface(t *testing.T, do func(t *testing.T, mode string)) {
	runInMode(t, "tun", do)
	if hasKernelWG() {
		runInMode(t, "kernel", do)
	}
}

func runInMode(t *testing.T, mode string, do func(t *testing.T, mode string)) {
	t.Run(mode, func(t *testing.T) {
		needs.Declare(t, needs.Root)
		do(t, mode)
	})
}

// hasKernelWG reports whether this machine's kernel has WireGuard.
var hasKernelWG = sync.OnceValue(func() bool {
	name := fmt.Sprintf("ep%d", os.Getpid())
	if exec.Command("ip", "link", "add", name, "type", "wireguard").Run() != nil {
		return false
	}
	return exec.Command("ip", "link", "del", name).Run() == nil
})

// PlanWG creates a POP for each region, and namespaces for the POPs and some
// devices. It starts nothing.
func PlanWG(t testing.TB, mode string, regions []string, devices int, env ...string) *WGNet {
	t.Helper()
	needs.Check(t, needs.Root, needs.Debian("wireguard-tools", "wireguard-go", "iputils-ping"))
	if err := os.MkdirAll("/var/run/wireguard", 0o755); err != nil {
		t.Fatal(err)
	}
	n := &WGNet{t: t, Mode: mode, freeNamespaces: devices, Network: newNetwork(t, len(regions)+devices)}
	n.Mesh = PlanMesh(t, len(regions), append([]string{"EDGEPROXY_WG=" + mode, "EDGEPROXY_DRAIN_SECS=1"}, env...)...)
	n.Wrappers = make([][]string, len(regions))
	for range n.Namespaces {
		n.UAPI = append(n.UAPI, t.TempDir())
	}
	for i, p := range n.POPs {
		n.place(i, p, regions)
	}
	return n
}

func (n *WGNet) place(i int, p *POP, regions []string) {
	p.Netns, p.Token = n.Namespaces[i], NewKey()
	p.Node = "pop-" + regions[i]
	if k := len(slices.DeleteFunc(slices.Clone(regions[:i]), func(r string) bool { return r != regions[i] })); k > 0 {
		p.Node += strconv.Itoa(k + 1)
	}
	p.SetEnv("EDGEPROXY_NODE_ID", p.Node)
	p.SetEnv("EDGEPROXY_REGION", regions[i])
	p.SetEnv("EDGEPROXY_API_TOKEN", p.Token)
	for name, port := range map[string]string{"LISTEN": "8080", "API": "8180", "GOSSIP": "7946", "SYNC": "7947"} {
		p.SetEnv("EDGEPROXY_"+name+"_ADDR", n.Addr(i)+":"+port)
	}
	if i > 0 {
		p.SetEnv("EDGEPROXY_JOIN", n.Addr(0))
	}
	p.Wrap = func(cmd *exec.Cmd) { // cmd is "ip netns exec SPACE edgeproxy …"
		cmd.Args = n.commandIn(i, append(slices.Clone(n.Wrappers[i]), cmd.Args[4:]...)...)
	}
}

// StartWG is PlanWG that also starts the POPs and waits until they have
// addresses in the overlay.
func StartWG(t testing.TB, mode string, regions []string, devices int, env ...string) *WGNet {
	t.Helper()
	n := PlanWG(t, mode, regions, devices, env...)
	n.StartOverlay(t)
	return n
}

func (n *WGNet) StartOverlay(t testing.TB) {
	t.Helper()
	defer n.LogIfFailed()
	n.Start(t)
	WaitForResult(t, "SELECT count(*) FROM wg_pops WHERE public_key<>'' AND address<>''", strconv.Itoa(len(n.POPs)), n.POPs...)
	for _, p := range n.POPs {
		p.OverlayAddrs(t)
		if s, err := p.WGCLI(); err != nil || s.Error != "" || s.Mode != n.Mode {
			t.Fatalf("%s: mode %q, error %q, %v", p.Node, s.Mode, s.Error, err)
		}
	}
}

// LogIfFailed logs a line of state per POP and device if the test has failed. It is
// called by defer, while the POPs still run.
func (n *WGNet) LogIfFailed() {
	if !n.t.Failed() {
		return
	}
	text := States(n.POPs...) + WGStates(n.POPs...)
	for _, d := range n.plainDevices {
		dump, err := d.Dump()
		text += fmt.Sprintf("\n%s at %s:%d: %+v %v", d.Name, d.host(), d.port, dump, err)
	}
	n.t.Log(text)
}

// commandIn returns a command that runs args in a namespace. Its process becomes
// args and keeps its id.
func (n *WGNet) commandIn(i int, args ...string) []string {
	return append([]string{"ip", "netns", "exec", n.Namespaces[i], "sh", "-c", `mount --bind "$0" /var/run/wireguard && exec "$@"`, n.UAPI[i]}, args...)
}

// RunIn runs a command in a namespace.
func (n *WGNet) RunIn(i int, args ...string) (string, error) { return n.RunWithInput(i, "", args...) }

// RunWithInput is RunIn with text on standard input.
func (n *WGNet) RunWithInput(i int, stdin string, args ...string) (string, error) {
	return RunTool(WaitTimeout, stdin, n.commandIn(i, args...)...)
}

// MustRunIn is RunIn for a command that must succeed.
func (n *WGNet) MustRunIn(t testing.TB, i int, args ...string) string {
	t.Helper()
	out, err := n.RunIn(i, args...)
	if err != nil {
		t.Fatal(err)
	}
	return out
}

// CheckPing returns an error if a ping gets no answer within a second.
func (n *WGNet) CheckPing(i int, to netip.Addr) error {
	_, err := n.RunIn(i, "ping", "-n", "-c1", "-W1", to.String())
	return err
}

// ListenIn creates a TCP listener in a namespace. The listener stays there when
// the thread leaves the namespace.
func ListenIn(space, addr string) (net.Listener, error) {
	runtime.LockOSThread()
	back, err := EnterNamespace("/proc/thread-self/ns/net", "/var/run/netns/"+space)
	if err != nil {
		return nil, err // the thread stays locked, so it ends with its goroutine
	}
	defer runtime.UnlockOSThread()
	defer back()
	return net.Listen("tcp", addr)
}

// BackendAt runs a backend at an address of a namespace, and adds its row.
func (n *WGNet) BackendAt(t testing.TB, i int, id string, addr netip.Addr) *Backend {
	t.Helper()
	ln, err := ListenIn(n.Namespaces[i], netip.AddrPortFrom(addr, 0).String())
	if err != nil {
		t.Fatalf("listen at %s in the namespace of %s: %v", addr, id, err)
	}
	b := ServeBackend(t, id, "sa", ln)
	if err := n.POPs[0].Write(InsertSQL(b.Row())); err != nil {
		t.Fatal(err)
	}
	return b
}

// DumpPeer is the line for a peer in the output of "wg show wg0 dump".
type DumpPeer struct {
	Endpoint   string
	AllowedIPs []string // sorted
	Handshake  int64    // Unix time in seconds; 0 if there was none
	Received   int64
	Sent       int64
}

// Dump returns the public key of the interface wg0 in a namespace, and its
// peers by public key.
func (n *WGNet) Dump(i int) (public string, peers map[string]DumpPeer, err error) {
	out, err := n.RunIn(i, "wg", "show", "wg0", "dump")
	if err != nil {
		return "", nil, err
	}
	lines := strings.Split(out, "\n")
	if own := strings.Split(lines[0], "\t"); len(own) == 4 {
		public = own[1]
	}
	peers = map[string]DumpPeer{}
	for _, line := range lines[1:] {
		f := strings.Split(line, "\t") // key, preshared key, endpoint, allowed ips, handshake, received, sent, keepalive
		if len(f) != 8 {
			return "", nil, fmt.Errorf("wg show wg0 dump: strange line %q", line)
		}
		p := DumpPeer{Endpoint: f[2]}
		if f[3] != "(none)" {
			p.AllowedIPs = strings.Split(f[3], ",")
		}
		slices.Sort(p.AllowedIPs)
		for k, into := range map[int]*int64{4: &p.Handshake, 5: &p.Received, 6: &p.Sent} {
			if *into, err = strconv.ParseInt(f[k], 10, 64); err != nil {
				return "", nil, err
			}
		}
		peers[f[0]] = p
	}
	return public, peers, nil
}

// SimulateNAT drops packets of WireGuard that come to a namespace, unless they
// answer its own: as behind a NAT, which forgets after 27 s.
func (n *WGNet) SimulateNAT(t testing.TB, i int) {
	t.Helper()
	n.Nft(t, i, "table inet nat {\n counter refused {}\n chain in {\n type filter hook input priority 0\n iifname \"eth0\" udp dport 51820 ct state new counter name refused drop\n }\n}\n")
	for _, name := range []string{"nf_conntrack_udp_timeout", "nf_conntrack_udp_timeout_stream"} {
		n.MustRunIn(t, i, "sh", "-c", "echo 27 > /proc/sys/net/netfilter/"+name)
	}
}

// CountPackets counts the packets that a namespace sends to WireGuard (counter said),
// and all that come to it from the underlay (counter heard).
func (n *WGNet) CountPackets(t testing.TB, i int) {
	t.Helper()
	n.Nft(t, i, fmt.Sprintf(`table inet watch {
 counter said {}
 counter heard {}
 chain in { type filter hook prerouting priority -300
  iifname "eth0" ip saddr %s.0/24 counter name heard
 }
 chain out { type filter hook output priority 0
  udp dport %d counter name said
 }
}
`, n.Subnet, WGPort))
}

// PacketCount returns the number of packets in a counter of nftables in a
// namespace.
func (n *WGNet) PacketCount(t testing.TB, i int, table, counter string) int {
	t.Helper()
	out := n.MustRunIn(t, i, "nft", "list", "counter", "inet", table, counter)
	_, rest, _ := strings.Cut(out, "packets ")
	number, _, _ := strings.Cut(rest, " ")
	packets, err := strconv.Atoi(number)
	if err != nil {
		t.Fatalf("nft: %q: %v", out, err)
	}
	return packets
}

// PingAll checks that POPs and devices reach each other by ping, over IPv4 and IPv6. Two
// devices have no tunnel with each other.
func (n *WGNet) PingAll(t testing.TB) {
	t.Helper()
	type place struct {
		name  string
		space int
		addrs [2]netip.Addr
		pop   bool
	}
	var all []place
	for i, p := range n.POPs {
		four, six := p.OverlayAddrs(t)
		all = append(all, place{p.Node, i, [2]netip.Addr{four, six}, true})
	}
	for _, d := range n.plainDevices {
		all = append(all, place{d.Name, d.Namespace, [2]netip.Addr{d.IPv4, d.IPv6}, false})
	}
	for _, from := range all {
		for _, to := range all {
			if from.space == to.space || !from.pop && !to.pop {
				continue
			}
			for _, addr := range to.addrs {
				if err := WaitFor(WaitTimeout, func() error { return n.CheckPing(from.space, addr) }); err != nil {
					t.Errorf("%s to %s: %v", from.name, to.name, err)
				}
			}
		}
	}
}
