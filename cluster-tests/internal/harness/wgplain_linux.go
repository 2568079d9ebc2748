package harness

import (
	"fmt"
	"net"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"syscall"
	"testing"
)

// PlainDevice is a WireGuard device that does not run edgeproxy, but wireguard-go,
// configured by wg.
type PlainDevice struct {
	*WGNet
	Namespace  int // number of its namespace
	Name       string
	PrivateKey string
	port       int // UDP port at which it listens
	IPv4       netip.Addr
	IPv6       netip.Addr
	newHost    string // its address in the underlay after it has moved, else empty
	Log        *LogBuffer
}

// NewPlainDevice creates a device with its own key in the next free namespace. It is not
// in the overlay yet.
func (n *WGNet) NewPlainDevice(t testing.TB, name string) *PlainDevice {
	t.Helper()
	if n.freeNamespaces == 0 {
		t.Fatal("no namespace is left for a device")
	}
	n.freeNamespaces--
	d := &PlainDevice{WGNet: n, Namespace: len(n.POPs) + len(n.plainDevices), Name: name, port: WGPort, Log: &LogBuffer{}}
	n.plainDevices = append(n.plainDevices, d)
	key, err := RunTool(WaitTimeout, "", "wg", "genkey")
	if err != nil {
		t.Fatal(err)
	}
	d.PrivateKey = key
	return d
}

// PublicKey returns the device's public key.
func (d *PlainDevice) PublicKey(t testing.TB) string {
	t.Helper()
	key, err := RunTool(WaitTimeout, d.PrivateKey, "wg", "pubkey")
	if err != nil {
		t.Fatal(err)
	}
	return key
}

// JoinOverlay adds the device to the overlay on POP 0, under the device's own key,
// and brings its interface up.
func (d *PlainDevice) JoinOverlay(t testing.TB, region string, more ...string) {
	t.Helper()
	d.BringUp(t, d.POPs[0].AddDevice(t, d.Name, region, append(more, "--public-key", d.PublicKey(t))...))
}

func (d *PlainDevice) host() string {
	if d.newHost != "" {
		return d.newHost
	}
	return d.Addr(d.Namespace)
}

func (d *PlainDevice) Endpoint() string { return fmt.Sprintf("%s:%d", d.host(), d.port) }

// BringUp brings the interface up with a configuration file, as wg-quick does.
func (d *PlainDevice) BringUp(t testing.TB, file QuickConfig) {
	t.Helper()
	d.Run(t)
	d.ApplyConfig(t, "setconf", file)
	for _, a := range file.Addresses {
		d.MustRunIn(t, d.Namespace, "ip", "addr", "add", a.String(), "dev", "wg0")
	}
	mtu := file.mtu
	if mtu == 0 {
		mtu = 1420
	}
	d.MustRunIn(t, d.Namespace, "ip", "link", "set", "wg0", "mtu", strconv.Itoa(mtu), "up")
	d.addRoutes(t, file)
	var err error
	if d.IPv4, d.IPv6, err = AddrsByFamily(file.Addresses); err != nil {
		t.Fatalf("%s: %v in:\n%s", d.Name, err, file.Text)
	}
}

// Run starts wireguard-go, which runs until the test ends.
func (d *PlainDevice) Run(t testing.TB) {
	t.Helper()
	args := d.commandIn(d.Namespace, "wireguard-go", "-f", "wg0")
	cmd := exec.Command(args[0], args[1:]...)
	cmd.Stdout, cmd.Stderr = d.Log, d.Log
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		_ = cmd.Process.Signal(syscall.SIGTERM)
		_ = cmd.Wait()
		if t.Failed() {
			t.Logf("wireguard-go of %s:\n%s", d.Name, d.Log.Digest())
		}
	})
	// Not with wg: it deletes a socket that exists but does not listen yet, and wireguard-go then ends.
	Eventually(t, WaitTimeout, func() error {
		c, err := net.Dial("unix", d.UAPI[d.Namespace]+"/wg0.sock")
		if err != nil {
			return err
		}
		return c.Close()
	})
}

// ApplyConfig runs "wg setconf" or "wg syncconf" with the output of "wg-quick strip"
// for a file.
func (d *PlainDevice) ApplyConfig(t testing.TB, how string, file QuickConfig) {
	t.Helper()
	path := filepath.Join(t.TempDir(), "wg0.conf")
	Overwrite(t, path, []byte(file.withPrivateKey(d.PrivateKey, d.port)))
	if err := os.Chmod(path, 0o600); err != nil {
		t.Fatal(err)
	}
	stripped, err := RunTool(WaitTimeout, "", "wg-quick", "strip", path)
	if err == nil {
		_, err = d.RunWithInput(d.Namespace, stripped+"\n", "wg", how, "wg0", "/dev/stdin")
	}
	if err != nil {
		t.Fatalf("%s: %v:\n%s", d.Name, err, file.Text)
	}
}

// addRoutes adds routes to the allowed IPs of all peers.
func (d *PlainDevice) addRoutes(t testing.TB, file QuickConfig) {
	t.Helper()
	for _, p := range file.Peers {
		for _, allowed := range p.AllowedIPs {
			d.MustRunIn(t, d.Namespace, "ip", "route", "replace", allowed.Masked().String(), "dev", "wg0")
		}
	}
}

// SyncConfig gets the device's file from a POP and applies it, as the owner does
// when keys have changed.
func (d *PlainDevice) SyncConfig(t testing.TB, from *POP) QuickConfig {
	t.Helper()
	file := from.ExportConfig(t, d.Name)
	d.ApplyConfig(t, "syncconf", file)
	d.addRoutes(t, file)
	return file
}

// ResetSessions makes the device lose its sessions with all peers, so the next thing
// that they get from it is a handshake.
func (d *PlainDevice) ResetSessions(t testing.TB, file QuickConfig) {
	t.Helper()
	for _, p := range file.Peers {
		d.MustRunIn(t, d.Namespace, "wg", "set", "wg0", "peer", p.PublicKey, "remove")
	}
	d.ApplyConfig(t, "setconf", file)
}

// Dump returns the device's peers by public key.
func (d *PlainDevice) Dump() (map[string]DumpPeer, error) {
	_, peers, err := d.WGNet.Dump(d.Namespace)
	return peers, err
}

// Peer returns what the device knows about a POP.
func (d *PlainDevice) Peer(t testing.TB, p *POP) DumpPeer {
	t.Helper()
	s, err := p.WG()
	if err != nil {
		t.Fatal(err)
	}
	peers, err := d.Dump()
	if err != nil {
		t.Fatal(err)
	}
	return peers[s.PublicKey]
}

// PingPOPs pings each POP's address in the overlay, whether or not an answer
// comes.
func (d *PlainDevice) PingPOPs(t testing.TB) {
	t.Helper()
	for _, p := range d.POPs {
		four, _ := p.OverlayAddrs(t)
		_ = d.CheckPing(d.Namespace, four)
	}
}

// ChangeAddress gives the device another address and port in the underlay.
func (d *PlainDevice) ChangeAddress(t testing.TB, host string, port int) {
	t.Helper()
	d.MustRunIn(t, d.Namespace, "ip", "addr", "flush", "dev", "eth0", "scope", "global")
	d.MustRunIn(t, d.Namespace, "ip", "addr", "add", host+"/24", "dev", "eth0")
	d.MustRunIn(t, d.Namespace, "wg", "set", "wg0", "listen-port", strconv.Itoa(port))
	d.newHost, d.port = host, port
}
