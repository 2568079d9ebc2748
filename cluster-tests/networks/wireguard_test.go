//go:build slow

package networks

import (
	"context"
	"encoding/base64"
	"encoding/hex"
	"fmt"
	"net/netip"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/cluster-tests/internal/harness"
	"github.com/edgeproxy/edgeproxy/internal/testkit/needs"
	"golang.zx2c4.com/wireguard/conn"
	"golang.zx2c4.com/wireguard/device"
	"golang.zx2c4.com/wireguard/tun/netstack"
)

// userPeer is a plain device that needs no privileges: WireGuard and the network stack run in
// this process.
type userPeer struct {
	dev        *device.Device
	net        *netstack.Net
	privateKey string
	ipv4, ipv6 netip.Addr
}

// startUserPeer starts a device with this configuration, and closes it when the test ends.
func startUserPeer(t testing.TB, file harness.QuickConfig, private string) *userPeer {
	t.Helper()
	u := &userPeer{privateKey: private}
	var err error
	if u.ipv4, u.ipv6, err = harness.AddrsByFamily(file.Addresses); err != nil {
		t.Fatalf("%v:\n%s", err, file.Text)
	}
	tun, network, err := netstack.CreateNetTUN([]netip.Addr{u.ipv4, u.ipv6}, nil, 1420)
	if err != nil {
		t.Fatal(err)
	}
	u.net = network
	u.dev = device.NewDevice(tun, conn.NewDefaultBind(), device.NewLogger(device.LogLevelError, "plain device: "))
	t.Cleanup(u.dev.Close)
	u.replacePeers(t, file)
	if err := u.dev.Up(); err != nil {
		t.Fatal(err)
	}
	return u
}

// replacePeers replaces all peers by those of a file. Their sessions end.
func (u *userPeer) replacePeers(t testing.TB, file harness.QuickConfig) {
	t.Helper()
	u.setConfig(t, "private_key="+hexKey(t, u.privateKey)+"\nlisten_port="+strconv.Itoa(file.Port)+"\nreplace_peers=true\n"+uapiOf(t, file))
}

// syncPeers applies a file as "wg syncconf" does: peers that stay keep their sessions.
func (u *userPeer) syncPeers(t testing.TB, file harness.QuickConfig) {
	t.Helper()
	stays := map[string]bool{}
	for _, p := range file.Peers {
		stays[hexKey(t, p.PublicKey)] = true
	}
	gone := ""
	for key := range u.peers(t) {
		if !stays[key] {
			gone += "public_key=" + key + "\nremove=true\n"
		}
	}
	u.setConfig(t, gone+uapiOf(t, file))
}

func (u *userPeer) setConfig(t testing.TB, words string) {
	t.Helper()
	if err := u.dev.IpcSet(words); err != nil {
		t.Fatalf("a plain device does not take\n%s: %v", words, err)
	}
}

// peers returns the settings and counters of each peer, by public key in hex.
func (u *userPeer) peers(t testing.TB) map[string]map[string]string {
	t.Helper()
	text, err := u.dev.IpcGet()
	if err != nil {
		t.Fatal(err)
	}
	all, last := map[string]map[string]string{}, map[string]string{}
	for line := range strings.Lines(text) {
		key, value, _ := strings.Cut(strings.TrimSpace(line), "=")
		if key == "public_key" {
			last = map[string]string{}
			all[value] = last
		}
		last[key] = value
	}
	return all
}

// uapiOf returns the file's peers in the format of WireGuard's configuration protocol.
func uapiOf(t testing.TB, q harness.QuickConfig) string {
	t.Helper()
	var s strings.Builder
	for _, p := range q.Peers {
		fmt.Fprintf(&s, "public_key=%s\nreplace_allowed_ips=true\npersistent_keepalive_interval=%d\n", hexKey(t, p.PublicKey), p.Keepalive)
		if p.Endpoint != "" {
			fmt.Fprintf(&s, "endpoint=%s\n", p.Endpoint)
		}
		for _, a := range p.AllowedIPs {
			fmt.Fprintf(&s, "allowed_ip=%s\n", a)
		}
	}
	return s.String()
}

func hexKey(t testing.TB, key string) string {
	t.Helper()
	raw, err := base64.StdEncoding.DecodeString(key)
	if err != nil || len(raw) != device.NoisePublicKeySize {
		t.Fatalf("%q is no key: %v", key, err)
	}
	return hex.EncodeToString(raw)
}

// serve runs a backend at one of the device's addresses.
func (u *userPeer) serve(t testing.TB, id string, addr netip.Addr) *harness.Backend {
	t.Helper()
	ln, err := u.net.ListenTCPAddrPort(netip.AddrPortFrom(addr, 9000))
	if err != nil {
		t.Fatal(err)
	}
	return harness.ServeBackend(t, id, "sa", ln)
}

// tryConnect tries to connect to an overlay address for a second, and ignores the result.
func (u *userPeer) tryConnect(to netip.Addr) {
	ctx, cancel := context.WithTimeout(context.Background(), time.Second)
	defer cancel()
	if c, err := u.net.DialContextTCPAddrPort(ctx, netip.AddrPortFrom(to, 9)); err == nil {
		c.Close()
	}
}

// TestOverlayTunnels: without any privileges, a backend on a plain device serves clients of
// three POPs through tunnels, over IPv4 and IPv6. Open connections survive new keys of the
// POPs. A device that is removed gets no more packets.
func TestOverlayTunnels(t *testing.T) {
	needs.Declare(t, needs.Stopwatch, needs.Time)
	m := startTunnelMesh(t)
	file := m.POPs[0].AddDevice(t, "laptop", "sa")
	if file.PrivateKey == "" || len(file.Peers) != len(m.POPs) {
		t.Fatalf("a file with private key: %v, and %d peers, want one for each POP:\n%s", file.PrivateKey != "", len(file.Peers), file.Text)
	}
	laptop := startUserPeer(t, file, file.PrivateKey)
	m.WaitForDevices(t, "laptop")
	four, six := laptop.serve(t, "by-four", laptop.ipv4), laptop.serve(t, "by-six", laptop.ipv6)
	m.POPs[1].SQL(t, harness.InsertSQL(four.Row(), six.Row()))
	harness.WaitForResult(t, "SELECT count(*) FROM backends", "2", m.POPs...)
	for _, id := range []string{"by-four", "by-six"} {
		m.RouteAllTo(t, id)
		m.CheckLongLines(t, id)
	}

	var open []*harness.ClientConn
	for _, p := range m.POPs {
		open = append(open, p.ConnectToBackend(t, ""))
	}
	for _, p := range m.POPs {
		began := time.Now()
		old, next := p.RotateWGKey(t)
		changed := p.ExportConfig(t, "laptop")
		if strings.Contains(changed.Text, old) || !strings.Contains(changed.Text, next) {
			t.Errorf("the key of %s was %s and is %s; laptop's file:\n%s", p.Node, old, next, changed.Text)
		}
		laptop.syncPeers(t, changed)
		for _, v := range open {
			v.CheckAlive(t)
		}
		t.Logf("open connections go on %s after the rotation began", time.Since(began).Round(time.Millisecond))
		file = changed
	}
	m.CheckLongLines(t, "by-six")

	began := time.Now()
	m.POPs[1].MustRun(t, "wg", "peer", "remove", "laptop")
	m.WaitForPeerGone(t, "laptop", harness.TimeLimit(t, 10*time.Second))
	t.Logf("no POP has laptop %s after it was removed", time.Since(began).Round(time.Millisecond))
	laptop.replacePeers(t, file)
	var knocking sync.WaitGroup
	for range 2 { // a handshake is tried again after 5 s
		for _, p := range m.POPs {
			four, six := p.OverlayAddrs(t)
			knocking.Go(func() { laptop.tryConnect(four); laptop.tryConnect(six) })
		}
		knocking.Wait()
	}
	peers := laptop.peers(t)
	for key, x := range peers {
		if x["rx_bytes"] != "0" || x["last_handshake_time_sec"] != "0" || x["tx_bytes"] == "0" {
			t.Errorf("%s answers who was removed: %v", key, x)
		}
	}
	if len(peers) != len(m.POPs) {
		t.Errorf("laptop has %d peers, want %d", len(peers), len(m.POPs))
	}
	for _, p := range m.POPs {
		if v, err := p.DialBackend(""); err == nil {
			t.Errorf("a client of %s still comes to %s", p.Node, v.Backend)
			v.Close()
		}
	}
}
