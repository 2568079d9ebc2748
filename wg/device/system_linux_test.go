package device

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/internal/testkit/needs"
	"github.com/rs/zerolog"
	"github.com/vishvananda/netlink"
)

// isolatedVariable is set in a test program that has a network namespace of its own.
const isolatedVariable = "DEVICETESTS_ISOLATED"

// isolate runs the tests again in a new network namespace, if they may make real interfaces,
// and exits with their status. So no firewall affects the tests, and no interface remains if
// they are killed.
func isolate() {
	if !needs.All() || os.Getuid() != 0 {
		return
	}
	if os.Getenv(isolatedVariable) != "" {
		lo, err := netlink.LinkByName("lo")
		if err == nil {
			err = netlink.LinkSetUp(lo)
		}
		if err == nil && !forwardsIPv6() { // before Linux 6.17 a single interface cannot do it
			err = os.WriteFile("/proc/sys/net/ipv6/conf/all/forwarding", []byte("1"), 0o644)
		}
		if err != nil && !errors.Is(err, os.ErrNotExist) {
			fmt.Fprintln(os.Stderr, "network namespace:", err)
			os.Exit(1)
		}
		return
	}
	c := exec.Command(os.Args[0], os.Args[1:]...)
	c.Env = append(os.Environ(), isolatedVariable+"=1")
	c.Stdin, c.Stdout, c.Stderr = os.Stdin, os.Stdout, os.Stderr
	c.SysProcAttr = &syscall.SysProcAttr{Cloneflags: syscall.CLONE_NEWNET}
	if err := c.Run(); c.ProcessState == nil {
		fmt.Fprintln(os.Stderr, "network namespace:", err)
		os.Exit(1)
	}
	os.Exit(c.ProcessState.ExitCode())
}

// realInterfaces returns the needs of a test that makes interfaces. All such tests use the same addresses.
func realInterfaces() []needs.Need {
	all := []needs.Need{needs.Root, needs.Exclusive("wg-device")}
	if _, err := exec.LookPath("ip"); err != nil { // the machine of testdata/kernel.sh has ip, but no packages
		all = append(all, needs.Debian("iproute2"))
	}
	return all
}

// testInterface returns an interface name that no other running test uses.
func testInterface(n int) string { return fmt.Sprintf("ept%d.%d", os.Getpid()%1000000, n) }

func onTUN(n int) func(*Config) {
	return func(cfg *Config) { cfg.Mode, cfg.Interface = TUN, testInterface(n) }
}

func runIP(t testing.TB, args ...string) string {
	t.Helper()
	out, err := exec.Command("ip", args...).CombinedOutput()
	if err != nil {
		t.Fatalf("ip %s: %v: %s", strings.Join(args, " "), err, out)
	}
	return string(out)
}

func checkNoInterface(t testing.TB, name string) {
	t.Helper()
	if l, err := findLink(name); l != nil || err != nil {
		t.Errorf("interface %s is still there: %v", name, err)
	}
}

func TestTUN(t *testing.T) {
	needs.Declare(t, realInterfaces()...)
	// One side uses the kernel's TCP and the other one our stack, so both can be on one
	// machine.
	a, b := newPOP(t, 201, onTUN(1), withForwarding), newPOP(t, 202)
	connectPeers(t, a, b)
	b.serveEcho(t, 80)
	for family, at := range b.addrs(80) {
		t.Run(family, func(t *testing.T) {
			c, err := a.DialContext(withTimeout(t, 20*time.Second), "tcp", at.String())
			if err != nil {
				t.Fatal(err)
			}
			defer c.Close()
			checkEcho(t, c, strings.Repeat("through the kernel ", 5000))
		})
	}
	l, err := a.Listen(t.Context(), a.addr(0))
	if err != nil {
		t.Fatal(err)
	}
	accepted := make(chan net.Conn, 1)
	go func() {
		c, err := l.Accept()
		if err == nil {
			accepted <- c
			io.Copy(c, c)
		}
	}()
	checkEcho(t, b.dialTCP(t, netip.MustParseAddrPort(l.Addr().String())), "from the other side")
	l.Close()
	(<-accepted).Close() // connections of the kernel survive the interface

	name := testInterface(1)
	if got, err := os.ReadFile("/proc/sys/net/ipv4/conf/" + name + "/forwarding"); err != nil || got[0] != '1' {
		t.Errorf("forwarding %q, %v", got, err)
	}
	if err := a.SetForwarding(false); err != nil {
		t.Fatal(err)
	}
	if got, err := os.ReadFile("/proc/sys/net/ipv4/conf/" + name + "/forwarding"); err != nil || got[0] != '0' {
		t.Errorf("forwarding %q, %v", got, err)
	}
	// If the first address of a network is removed, Linux removes the later ones too.
	if err := a.SetAddresses([]netip.Prefix{netip.MustParsePrefix("10.50.0.211/16"), netip.MustParsePrefix("fd50::211/48")}); err != nil {
		t.Fatal(err)
	}
	output := runIP(t, "addr", "show", "dev", name)
	for _, want := range []string{"10.50.0.211/16", "fd50::211/48", "mtu 1420"} {
		if !strings.Contains(output, want) {
			t.Errorf("want %s in\n%s", want, output)
		}
	}
	if strings.Contains(output, "10.50.0.201") || strings.Contains(output, "fd50::201") || strings.Contains(output, "fd50::c9") {
		t.Errorf("old addresses in\n%s", output)
	}
	if _, err := os.Stat(filepath.Join(socketDir, name+".sock")); err != nil {
		t.Errorf("no socket for wg(8): %v", err)
	}
	if err := a.Close(); err != nil {
		t.Fatal(err)
	}
	checkNoInterface(t, name)
	if _, err := os.Stat(filepath.Join(socketDir, name+".sock")); !os.IsNotExist(err) {
		t.Errorf("the socket is still there: %v", err)
	}
}

func TestTUNIsDeleted(t *testing.T) {
	needs.Declare(t, realInterfaces()...)
	a := newPOP(t, 203, onTUN(2))
	runIP(t, "link", "del", testInterface(2))
	select {
	case err := <-a.Failed():
		if !strings.Contains(err.Error(), testInterface(2)) {
			t.Errorf("error %q does not name the interface", err)
		}
	case <-time.After(20 * time.Second):
		t.Error("not noticed")
	}
}

func TestLinkWatch(t *testing.T) {
	needs.Declare(t, realInterfaces()...)
	name := testInterface(3)
	for _, before := range []bool{false, true} {
		runIP(t, "tuntap", "add", "dev", name, "mode", "tun")
		link, err := findLink(name)
		if err != nil || link == nil {
			t.Fatal(err)
		}
		if before {
			runIP(t, "link", "del", name)
		}
		failed := make(chan error, 1)
		w, err := watchLink(&systemLink{name: name, link: link}, func(err error) { failed <- err })
		if err != nil {
			t.Fatal(err)
		}
		if !before {
			runIP(t, "link", "del", name)
		}
		select {
		case <-failed:
		case <-time.After(20 * time.Second):
			t.Errorf("not noticed; deleted before it was watched: %v", before)
		}
		w.stop()
	}
}

// TestLinkWatchGivesUp checks that the watch continues if the library ends its updates.
func TestLinkWatchGivesUp(t *testing.T) {
	needs.Declare(t, realInterfaces()...)
	name := testInterface(13)
	runIP(t, "tuntap", "add", "dev", name, "mode", "tun")
	link, err := findLink(name)
	if err != nil || link == nil {
		t.Fatal(err)
	}
	w := &linkWatch{link: &systemLink{name: name, link: link}, done: make(chan struct{})}
	failed, ended := make(chan error, 1), make(chan netlink.LinkUpdate)
	close(ended)
	w.running.Go(func() { w.run(ended, func(err error) { failed <- err }) })
	runIP(t, "link", "del", name)
	select {
	case <-failed:
	case <-time.After(20 * time.Second):
		t.Error("not noticed")
	}
	w.stop()
}

func TestForeignInterfaceIsLeftAlone(t *testing.T) {
	needs.Declare(t, realInterfaces()...)
	name := testInterface(4)
	runIP(t, "tuntap", "add", "dev", name, "mode", "tun")
	defer runIP(t, "link", "del", name)
	runIP(t, "addr", "add", "10.51.0.1/32", "dev", name)
	before := runIP(t, "addr", "show", "dev", name)
	cfg := Config{PrivateKey: newKeys(t).private, Interface: name, Node: "pop-test"}
	for _, cfg.Mode = range []Mode{TUN, Kernel} {
		d, err := Open(cfg, zerolog.Nop())
		if err == nil {
			d.Close()
			t.Fatal("opened")
		}
		want := "interface " + name + ` exists and does not belong to this POP: choose another name with --wg-interface, or remove the interface with "ip link del ` + name + `"`
		if !errors.Is(err, ErrForeign) || err.Error() != want {
			t.Errorf("%s: %q, want %q", cfg.Mode, err, want)
		}
	}
	// An address that another interface already has.
	cfg.Mode, cfg.Interface, cfg.Addresses = TUN, testInterface(5), []netip.Prefix{netip.MustParsePrefix("10.51.0.1/16")}
	if d, err := Open(cfg, zerolog.Nop()); err == nil {
		d.Close()
		t.Error("opened")
	} else if !errors.Is(err, ErrAddress) || !strings.Contains(err.Error(), name) {
		t.Errorf("error %q, want it to name %s", err, name)
	}
	checkNoInterface(t, testInterface(5))
	if after := runIP(t, "addr", "show", "dev", name); after != before {
		t.Errorf("it was\n%sand is\n%s", before, after)
	}
}

func TestTUNPortTaken(t *testing.T) {
	needs.Declare(t, realInterfaces()...)
	a := newPOP(t, 204)
	cfg := Config{Mode: TUN, PrivateKey: newKeys(t).private, Interface: testInterface(6), Port: a.Port()}
	if d, err := Open(cfg, zerolog.Nop()); err == nil {
		d.Close()
		t.Error("opened")
	} else if !errors.Is(err, ErrPortTaken) {
		t.Error(err)
	}
	checkNoInterface(t, testInterface(6))
}

func BenchmarkTUN(b *testing.B) {
	needs.Check(b, realInterfaces()...)
	from, to := newPOP(b, 209, onTUN(8)), newPOP(b, 210)
	connectPeers(b, from, to)
	streamBetween(b, from, to)
}

func TestSocket(t *testing.T) {
	dir := t.TempDir()
	hello := func(c net.Conn) { fmt.Fprint(c, "hello"); c.Close() }
	path := filepath.Join(dir, "wg0.sock")
	ask := func() (string, error) {
		c, err := new(net.Dialer).DialContext(context.Background(), "unix", path)
		if err != nil {
			return "", err
		}
		defer c.Close()
		got, err := io.ReadAll(c)
		return string(got), err
	}
	// As after a killed process: the file exists, and no process listens.
	l, err := net.ListenUnix("unix", &net.UnixAddr{Name: path})
	if err != nil {
		t.Fatal(err)
	}
	l.SetUnlinkOnClose(false)
	l.Close()

	s, err := openUAPISocket(dir, "wg0", hello)
	if err != nil {
		t.Fatal(err)
	}
	if info, err := os.Stat(path); err != nil || info.Mode().Perm() != 0o600 {
		t.Errorf("mode %v, %v, want 0600", info.Mode(), err)
	}
	if got, err := ask(); got != "hello" || err != nil {
		t.Errorf("answer %q, %v", got, err)
	}
	if s2, err := openUAPISocket(dir, "wg0", hello); err == nil {
		s2.close()
		t.Error("took the socket of a process that lives")
	}
	if got, err := ask(); got != "hello" || err != nil {
		t.Errorf("answer %q, %v", got, err)
	}
	if err := s.close(); err != nil {
		t.Error(err)
	}
	if _, err := os.Stat(path); !os.IsNotExist(err) {
		t.Errorf("the file is still there: %v", err)
	}
	// A client that sends nothing does not block close.
	if s, err = openUAPISocket(dir, "wg0", func(c net.Conn) { io.Copy(io.Discard, c); c.Close() }); err != nil {
		t.Fatal(err)
	}
	c, err := net.Dial("unix", path)
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	if err := s.close(); err != nil {
		t.Error(err)
	}
}
