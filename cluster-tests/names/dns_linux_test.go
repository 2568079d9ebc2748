package names

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/edgeproxy/edgeproxy/cluster-tests/internal/harness"
	"github.com/edgeproxy/edgeproxy/internal/testkit"
	"github.com/edgeproxy/edgeproxy/internal/testkit/needs"
)

// TestDNSByGetaddrinfo: the C library resolves names through a POP that
// /etc/resolv.conf names. The test has its own resolv.conf in a mount namespace.
// That and port 53 need root.
func TestDNSByGetaddrinfo(t *testing.T) {
	needs.Declare(t, needs.Root, needs.Debian("libc-bin"))
	const allFamilies = "--no-addrconfig" // without it, a machine that has no IPv6 address asks for none
	host := testkit.NewHost()
	p := harness.StartPOP(t, shopRows(), "EDGEPROXY_DNS_ADDR="+host+":53", harness.NoHealthChecks)
	conf := filepath.Join(p.Dir, "resolv.conf")
	if err := os.WriteFile(conf, []byte("nameserver "+host+"\nsearch internal\noptions timeout:5\n"), 0o644); err != nil {
		t.Fatal(err)
	}
	find := func(args ...string) (addrs []string) {
		t.Helper()
		cmd := exec.Command("unshare", append([]string{"--mount", "sh", "-c", `mount --bind "$0" /etc/resolv.conf && exec "$@"`, conf, "getent", allFamilies}, args...)...)
		out, err := cmd.CombinedOutput()
		if err != nil {
			t.Errorf("getent %q: %v\n%s", args, err, out)
		}
		for line := range strings.Lines(string(out)) {
			addrs = append(addrs, strings.Fields(line)[0])
		}
		slices.Sort(addrs)
		return slices.Compact(addrs)
	}
	for _, name := range []string{"shop.internal", "shop"} { // the second one by the search list
		if got, want := find("ahosts", name), []string{"10.50.1.1", "10.50.3.1", "fd50:ed9e:0:2::1"}; !slices.Equal(got, want) {
			t.Errorf("%s: %v, want %v", name, got, want)
		}
	}
	if got, want := find("ahostsv6", "us.shop.internal"), []string{"fd50:ed9e:0:2::1"}; !slices.Equal(got, want) {
		t.Errorf("by IPv6: %v, want %v", got, want)
	}
	if got := find("hosts", "10.50.3.1"); !slices.Equal(got, []string{"10.50.3.1"}) {
		t.Errorf("the name of an address: %v", got)
	}
}

// passSockets makes the POP inherit sockets as from systemd. names is the value of LISTEN_FDNAMES.
func passSockets(t *testing.T, p *harness.POP, names string, sockets ...interface{ File() (*os.File, error) }) {
	var files []*os.File
	for _, socket := range sockets {
		file, err := socket.File()
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { file.Close() })
		files = append(files, file)
	}
	script := fmt.Sprintf(`LISTEN_PID=$$ LISTEN_FDS=%d LISTEN_FDNAMES=%s exec "$0" "$@"`, len(files), names)
	p.Wrap = func(cmd *exec.Cmd) {
		cmd.Path, cmd.Args, cmd.ExtraFiles = "/bin/sh", append([]string{"sh", "-c", script}, cmd.Args...), files
	}
}

// TestDNSSocketActivation: a POP answers DNS queries on systemd's sockets,
// whatever the setting says.
func TestDNSSocketActivation(t *testing.T) {
	needs.Declare(t, needs.Time)
	ln, conn := testkit.ListenTCPAndUDP(t)
	p := harness.NewPOP(t, harness.NoHealthChecks)
	passSockets(t, p, "dns:dnsudp", ln, conn)
	p.Seed(t, shopRows()...)
	p.Start(t)
	if p.DNS != ln.Addr().String() {
		t.Errorf("it answers at %q, want %s", p.DNS, ln.Addr())
	}
	for _, byTCP := range []bool{false, true} {
		if got := p.Dig(t, harness.Lookup{Name: "nearest.shop.internal", Qtype: "A", TCP: byTCP}); got != "10.50.1.1" {
			t.Errorf("tcp %v: %q", byTCP, got)
		}
	}
}

// TestDNSHalfActivated: with only one of systemd's two sockets, DNS is off, and the log says why.
func TestDNSHalfActivated(t *testing.T) {
	needs.Declare(t, needs.Time)
	ln := harness.Listen(t)
	defer ln.Close()
	p := harness.NewPOP(t)
	passSockets(t, p, "dns", ln)
	p.Start(t)
	p.ExpectLog(t, "DNS is off", "dnsudp")
	if lines := p.Log.Lines("DNS is off"); p.DNS != "" || len(lines) != 1 || !strings.Contains(lines[0], "dnsudp") {
		t.Errorf("DNS at %q, said %q", p.DNS, lines)
	}
}
