package clustertests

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

// plainDevice is a WireGuard device that does not run edgeproxy, but wireguard-go,
// configured by wg.
type plainDevice struct {
	*wgNet
	t          testing.TB
	namespace  int // number of its namespace
	name       string
	privateKey string
	port       int // UDP port at which it listens
	ipv4       netip.Addr
	ipv6       netip.Addr
	newHost    string // its address in the underlay after it has moved, else empty
	log        *logBuffer
}

// newPlainDevice creates a device with its own key in the next free namespace. It is not
// in the overlay yet.
func (n *wgNet) newPlainDevice(t testing.TB, name string) *plainDevice {
	t.Helper()
	if n.freeNamespaces == 0 {
		t.Fatal("no namespace is left for a device")
	}
	n.freeNamespaces--
	d := &plainDevice{wgNet: n, t: t, namespace: len(n.pops) + len(n.plainDevices), name: name, port: wgPort, log: &logBuffer{}}
	n.plainDevices = append(n.plainDevices, d)
	key, err := runTool(waitTimeout, "", "wg", "genkey")
	if err != nil {
		t.Fatal(err)
	}
	d.privateKey = key
	return d
}

// publicKey returns the device's public key.
func (d *plainDevice) publicKey(t testing.TB) string {
	t.Helper()
	key, err := runTool(waitTimeout, d.privateKey, "wg", "pubkey")
	if err != nil {
		t.Fatal(err)
	}
	return key
}

// joinOverlay adds the device to the overlay on POP 0, under the device's own key,
// and brings its interface up.
func (d *plainDevice) joinOverlay(t testing.TB, region string, more ...string) {
	t.Helper()
	d.bringUp(t, d.pops[0].addDevice(t, d.name, region, append(more, "--public-key", d.publicKey(t))...))
}

func (d *plainDevice) host() string {
	if d.newHost != "" {
		return d.newHost
	}
	return d.addr(d.namespace)
}

func (d *plainDevice) endpoint() string { return fmt.Sprintf("%s:%d", d.host(), d.port) }

// bringUp brings the interface up with a configuration file, as wg-quick does.
func (d *plainDevice) bringUp(t testing.TB, file quickConfig) {
	t.Helper()
	d.run(t)
	d.applyConfig(t, "setconf", file)
	for _, a := range file.addresses {
		d.mustRunIn(t, d.namespace, "ip", "addr", "add", a.String(), "dev", "wg0")
	}
	mtu := file.mtu
	if mtu == 0 {
		mtu = 1420
	}
	d.mustRunIn(t, d.namespace, "ip", "link", "set", "wg0", "mtu", strconv.Itoa(mtu), "up")
	d.addRoutes(t, file)
	var err error
	if d.ipv4, d.ipv6, err = addrsByFamily(file.addresses); err != nil {
		t.Fatalf("%s: %v in:\n%s", d.name, err, file.text)
	}
}

// run starts wireguard-go, which runs until the test ends.
func (d *plainDevice) run(t testing.TB) {
	t.Helper()
	args := d.commandIn(d.namespace, "wireguard-go", "-f", "wg0")
	cmd := exec.Command(args[0], args[1:]...)
	cmd.Stdout, cmd.Stderr = d.log, d.log
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		_ = cmd.Process.Signal(syscall.SIGTERM)
		_ = cmd.Wait()
		if t.Failed() {
			t.Logf("wireguard-go of %s:\n%s", d.name, d.log.digest())
		}
	})
	// Not with wg: it deletes a socket that exists but does not listen yet, and wireguard-go then ends.
	eventually(t, waitTimeout, func() error {
		c, err := net.Dial("unix", d.uapi[d.namespace]+"/wg0.sock")
		if err != nil {
			return err
		}
		return c.Close()
	})
}

// applyConfig runs "wg setconf" or "wg syncconf" with the output of "wg-quick strip"
// for a file.
func (d *plainDevice) applyConfig(t testing.TB, how string, file quickConfig) {
	t.Helper()
	path := filepath.Join(t.TempDir(), "wg0.conf")
	overwrite(t, path, []byte(file.withPrivateKey(d.privateKey, d.port)))
	if err := os.Chmod(path, 0o600); err != nil {
		t.Fatal(err)
	}
	stripped, err := runTool(waitTimeout, "", "wg-quick", "strip", path)
	if err == nil {
		_, err = d.runWithInput(d.namespace, stripped+"\n", "wg", how, "wg0", "/dev/stdin")
	}
	if err != nil {
		t.Fatalf("%s: %v:\n%s", d.name, err, file.text)
	}
}

// addRoutes adds routes to the allowed IPs of all peers.
func (d *plainDevice) addRoutes(t testing.TB, file quickConfig) {
	t.Helper()
	for _, p := range file.peers {
		for _, allowed := range p.allowedIPs {
			d.mustRunIn(t, d.namespace, "ip", "route", "replace", allowed.Masked().String(), "dev", "wg0")
		}
	}
}

// syncConfig gets the device's file from a POP and applies it, as the owner does
// when keys have changed.
func (d *plainDevice) syncConfig(t testing.TB, from *pop) quickConfig {
	t.Helper()
	file := from.exportConfig(t, d.name)
	d.applyConfig(t, "syncconf", file)
	d.addRoutes(t, file)
	return file
}

// resetSessions makes the device lose its sessions with all peers, so the next thing
// that they get from it is a handshake.
func (d *plainDevice) resetSessions(t testing.TB, file quickConfig) {
	t.Helper()
	for _, p := range file.peers {
		d.mustRunIn(t, d.namespace, "wg", "set", "wg0", "peer", p.publicKey, "remove")
	}
	d.applyConfig(t, "setconf", file)
}

// dump returns the device's peers by public key.
func (d *plainDevice) dump() (map[string]dumpPeer, error) {
	_, peers, err := d.wgNet.dump(d.namespace)
	return peers, err
}

// peer returns what the device knows about a POP.
func (d *plainDevice) peer(t testing.TB, p *pop) dumpPeer {
	t.Helper()
	s, err := p.wg()
	if err != nil {
		t.Fatal(err)
	}
	peers, err := d.dump()
	if err != nil {
		t.Fatal(err)
	}
	return peers[s.PublicKey]
}

// pingPOPs pings each POP's address in the overlay, whether or not an answer
// comes.
func (d *plainDevice) pingPOPs(t testing.TB) {
	t.Helper()
	for _, p := range d.pops {
		four, _ := p.overlayAddrs(t)
		_ = d.checkPing(d.namespace, four)
	}
}

// changeAddress gives the device another address and port in the underlay.
func (d *plainDevice) changeAddress(t testing.TB, host string, port int) {
	t.Helper()
	d.mustRunIn(t, d.namespace, "ip", "addr", "flush", "dev", "eth0", "scope", "global")
	d.mustRunIn(t, d.namespace, "ip", "addr", "add", host+"/24", "dev", "eth0")
	d.mustRunIn(t, d.namespace, "wg", "set", "wg0", "listen-port", strconv.Itoa(port))
	d.newHost, d.port = host, port
}
