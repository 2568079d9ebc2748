//go:build slow

package networks

import (
	"fmt"
	"net"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/cluster-tests/internal/harness"
	"github.com/edgeproxy/edgeproxy/internal/testkit/needs"
)

// TestOverlayNetBadStart: if a POP cannot set up its overlay, it serves clients
// all the same, and says what is wrong and what to do.
func TestOverlayNetBadStart(t *testing.T) {
	needs.Declare(t, needs.Root, needs.Debian("wireguard-tools"))
	key, err := harness.RunTool(harness.WaitTimeout, "", "wg", "genkey")
	if err != nil {
		t.Fatal(err)
	}
	keyFile := func(body string, mode os.FileMode) func(testing.TB, *harness.WGNet) {
		return func(t testing.TB, n *harness.WGNet) {
			harness.Overwrite(t, n.POPs[0].DB+".wg", []byte(body))
			if err := os.Chmod(n.POPs[0].DB+".wg", mode); err != nil {
				t.Fatal(err)
			}
		}
	}
	under := func(args ...string) func(testing.TB, *harness.WGNet) {
		return func(_ testing.TB, n *harness.WGNet) { n.Wrappers[0] = args }
	}
	noTUN := under("sh", "-c", `mount -t tmpfs none /dev/net && exec "$@"`, "sh")
	noAdmin := under("setpriv", "--bounding-set", "-net_admin", "--inh-caps", "-net_admin")
	port := []string{"51820", "wg-port|wg_port|WG_PORT"}
	foreign := []string{"wg0", "wg-interface|wg_interface|WG_INTERFACE"}
	for _, c := range []struct {
		name, mode string
		prepare    func(testing.TB, *harness.WGNet)
		words      []string // of the error, alternatives between |; nil: there is no error, and the mode is netstack
	}{
		{"port taken/tun", "tun", takePort, port},
		{"port taken/netstack", "netstack", takePort, port},
		{"foreign bridge", "tun", foreignLink("ip link add wg0 type bridge && ip addr add 192.0.2.1/24 dev wg0"), foreign},
		{"foreign TUN", "tun", foreignLink("ip tuntap add dev wg0 mode tun && ip addr add 192.0.2.1/24 dev wg0"), foreign},
		{"foreign WireGuard", "tun", foreignWG, foreign},
		{"foreign WireGuard/auto", "auto", foreignWG, foreign}, // an error, too: a device in another mode would only hide it
		{"key of all/tun", "tun", keyFile(key+"\n", 0o644), []string{"routing.db.wg", "0600|chmod 600|chmod go="}},
		{"key of all/netstack", "netstack", keyFile(key+"\n", 0o644), []string{"routing.db.wg", "0600|chmod 600|chmod go="}},
		{"key of nothing", "netstack", keyFile("no key\n", 0o600), []string{"routing.db.wg"}},
		{"no TUN", "tun", noTUN, []string{"/dev/net/tun", "netstack|auto|modprobe|mknod"}},
		{"no TUN/auto", "auto", noTUN, nil},
		{"no CAP_NET_ADMIN", "tun", noAdmin, []string{"CAP_NET_ADMIN", "netstack|auto"}},
		{"no CAP_NET_ADMIN/auto", "auto", noAdmin, nil},
	} {
		t.Run(c.name, func(t *testing.T) {
			needs.Declare(t)
			n := harness.PlanWG(t, c.mode, []string{"sa"}, 0, harness.LongConnectTimeout)
			p := n.POPs[0]
			p.Seed(t, harness.BackendRow("here", "sa", harness.StartBackendOn(t, "here", "sa", n.HostAddr())))
			c.prepare(t, n)
			before := interfaceState(t, n)
			p.Start(t)
			defer n.LogIfFailed()
			p.ConnectToBackend(t, "").CheckAlive(t)
			switch {
			case c.words == nil:
				p.OverlayAddrs(t)
				if s, err := p.WGCLI(); err != nil || s.Error != "" || s.Mode != "netstack" {
					t.Errorf("mode %q, error %q, %v; want netstack and none", s.Mode, s.Error, err)
				}
			case len(c.words) > 0:
				waitForError(t, n, c.words)
			}
			// In mode netstack there is a socket for wg(8) while the POP runs.
			if now := interfaceState(t, n); now != before && c.words != nil && !strings.HasSuffix(c.name, "taken/tun") {
				t.Errorf("interfaces were\n%s\nand are\n%s", before, now)
			}
			p.ConnectToBackend(t, "").CheckAlive(t)
			p.Stop(t)
			if now := interfaceState(t, n); now != before {
				t.Errorf("interfaces were\n%s\nand after the end are\n%s", before, now)
			}
		})
	}
}

// waitForError waits until the overlay's error mentions all the words. The output
// of "wg status" must mention them, too.
func waitForError(t testing.TB, n *harness.WGNet, words []string) {
	t.Helper()
	p := n.POPs[0]
	harness.Eventually(t, harness.WaitTimeout, func() error {
		s, err := p.WGCLI()
		if err == nil {
			err = checkMentions(s.Error, words)
		}
		return err
	})
	_, out, errs := p.Run(t, "wg", "status")
	if err := checkMentions(out+errs, words); err != nil {
		t.Errorf("wg status: %v", err)
	}
	p.ExpectLog(t, strings.Split(words[0], "|")[0])
}

// checkMentions returns nil if the text contains each of the words. A word can have
// alternatives, separated by "|".
func checkMentions(text string, words []string) error {
	for _, w := range words {
		if !slices.ContainsFunc(strings.Split(w, "|"), func(one string) bool { return strings.Contains(text, one) }) {
			return fmt.Errorf("%q does not mention %s", text, w)
		}
	}
	return nil
}

// interfaceState returns the interfaces in the POP's namespace, their addresses, and
// what wg(8) knows of them. It leaves out the timers of bridges, which change
// all the time.
func interfaceState(t testing.TB, n *harness.WGNet) string {
	t.Helper()
	text := n.MustRunIn(t, 0, "sh", "-c", "ip -d link show | sed 's/ [a-z]*_timer *[0-9.]*//g'; ip -o -4 addr show; ls /var/run/wireguard")
	if strings.Contains(text, "wg0.sock") {
		text += n.MustRunIn(t, 0, "wg", "showconf", "wg0")
	}
	return text
}

// takePort takes the overlay's port in the POP's namespace until the test ends.
func takePort(t testing.TB, n *harness.WGNet) {
	t.Helper()
	runtime.LockOSThread()
	back, err := harness.EnterNamespace("/proc/thread-self/ns/net", "/var/run/netns/"+n.Namespaces[0])
	if err != nil {
		t.Fatal(err) // the thread stays locked, and ends with its goroutine
	}
	defer runtime.UnlockOSThread()
	defer back()
	c, err := net.ListenUDP("udp", &net.UDPAddr{Port: harness.WGPort})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { c.Close() })
}

// foreignLink returns a function that runs a script in the POP's namespace, to
// make an interface there.
func foreignLink(script string) func(testing.TB, *harness.WGNet) {
	return func(t testing.TB, n *harness.WGNet) {
		t.Helper()
		n.MustRunIn(t, 0, "sh", "-c", script)
	}
}

// foreignWG makes a WireGuard interface wg0 with a peer, as an operator might have one.
func foreignWG(t testing.TB, n *harness.WGNet) {
	t.Helper()
	d := &harness.PlainDevice{WGNet: n, Namespace: 0, Name: "operator", Log: &harness.LogBuffer{}}
	d.Run(t)
	n.MustRunIn(t, 0, "sh", "-c", `cd /var/run/wireguard && wg genkey >key && wg set wg0 listen-port 51900 private-key key peer "$(wg genkey | wg pubkey)" allowed-ips 192.0.2.2/32 && rm key && ip addr add 192.0.2.1/24 dev wg0 && ip link set wg0 up`)
}

// TestOverlayNetCleanup: a POP that is stopped leaves nothing of the overlay in
// its namespace. When it starts again, even after kill -9, it has the same key
// and addresses.
func TestOverlayNetCleanup(t *testing.T) {
	needs.Declare(t, needs.Root)
	harness.EachMode(t, func(t *testing.T, mode string) {
		n := harness.PlanWG(t, mode, threeRegions, 1)
		before := tracesOf(t, n, 2)
		n.StartOverlay(t)
		defer n.LogIfFailed()
		laptop := n.NewPlainDevice(t, "laptop")
		laptop.JoinOverlay(t, "sa", "--endpoint", laptop.Endpoint())
		n.WaitForDevices(t, "laptop")
		n.BackendAt(t, laptop.Namespace, "on-laptop", laptop.IPv4)
		n.RouteAllTo(t, "on-laptop")
		p := n.POPs[2]
		was, err := p.WG()
		if err != nil {
			t.Fatal(err)
		}
		now := tracesOf(t, n, 2)
		socket := n.UAPI[2] + "/wg0.sock" // for wg(8)
		if mode == "netstack" && strings.TrimPrefix(now, socket) != before || mode != "netstack" && !strings.Contains(now, "wg0") {
			t.Errorf("while it runs the namespace of %s has\n%s\nand before\n%s", p.Node, now, before)
		}
		back := func(how string) {
			t.Helper()
			began := time.Now()
			p.Start(t)
			harness.Eventually(t, harness.WaitTimeout, func() error {
				s, err := p.WG()
				if err == nil && (s.PublicKey != was.PublicKey || fmt.Sprint(s.Addresses) != fmt.Sprint(was.Addresses) || s.Error != "") {
					err = fmt.Errorf("after %s it has key %s and addresses %v, error %q; it had %s and %v", how, s.PublicKey, s.Addresses, s.Error, was.PublicKey, was.Addresses)
				}
				return err
			})
			if err := harness.WaitFor(harness.WaitTimeout, func() error { return p.CheckBackend("", "on-laptop") }); err != nil {
				t.Errorf("after %s: %v", how, err)
			}
			t.Logf("after %s clients are served by the tunnel %s after the start", how, time.Since(began).Round(time.Millisecond))
			n.CheckLongLines(t, "on-laptop")
		}
		for range 2 {
			p.Stop(t)
			if after := tracesOf(t, n, 2); after != before {
				t.Errorf("SIGTERM leaves\n%s\nand there was\n%s", after, before)
			}
			back("SIGTERM")
		}
		for range 2 {
			p.Kill(t)
			back("SIGKILL")
		}
		p.Stop(t)
		if after := tracesOf(t, n, 2); after != before {
			t.Errorf("SIGTERM after SIGKILL leaves\n%s\nand there was\n%s", after, before)
		}
	})
}

// tracesOf returns all that an overlay could leave in the namespace of POP i:
// sockets, interfaces, routes, and rules of routing and firewall.
func tracesOf(t testing.TB, n *harness.WGNet, i int) string {
	t.Helper()
	sockets, err := filepath.Glob(n.UAPI[i] + "/*")
	if err != nil {
		t.Fatal(err)
	}
	text := strings.Join(sockets, "\n") + n.MustRunIn(t, i, "sh", "-c", "ip -o link show | cut -d: -f2; ip rule; ip -6 rule; ip -4 route show table all; nft list ruleset")
	six, err := n.RunIn(i, "sh", "-c", "ip -6 route show table all | grep -e wg0 -e '^fd' -e ' fd' || true")
	if err != nil {
		t.Fatal(err)
	}
	return text + "\n" + six
}
