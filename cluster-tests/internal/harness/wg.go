package harness

import (
	"encoding/json"
	"errors"
	"fmt"
	"net/netip"
	"os/exec"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/api"
)

// WGStatus is the state of a POP's overlay, as "edgeproxy wg status --json"
// prints it and GET /api/v1/wg returns it.
type WGStatus struct {
	Mode      string         `json:"mode"`
	Interface string         `json:"interface"`
	Port      int            `json:"port"`
	PublicKey string         `json:"public_key"`
	Addresses []netip.Prefix `json:"addresses"` // the POP's own, with the prefix length of their network
	Topology  string         `json:"topology"`
	Hub       bool           `json:"hub"`
	Error     string         `json:"error"`
	Problems  []string       `json:"problems"`
	Peers     []WGPeer       `json:"peers"`
}

type WGPeer struct {
	Name       string         `json:"name"`
	Kind       string         `json:"kind"` // pop or peer
	Region     string         `json:"region"`
	PublicKey  string         `json:"public_key"`
	Endpoint   string         `json:"endpoint"`
	AllowedIPs []netip.Prefix `json:"allowed_ips"`
	Handshake  time.Time      `json:"latest_handshake"` // zero if there was none yet
	Received   int64          `json:"received"`
	Sent       int64          `json:"sent"`
}

// WG returns the state of the POP's overlay from the API.
func (p *POP) WG() (WGStatus, error) { return GetJSON[WGStatus](p, "wg") }

// WGCLI returns the same from the command line.
func (p *POP) WGCLI() (s WGStatus, err error) {
	out, err := p.Command("wg", "status", "--json").Output()
	if exit := new(exec.ExitError); errors.As(err, &exit) {
		err = fmt.Errorf("wg status: %w: %s", err, strings.TrimSpace(string(exit.Stderr)))
	}
	if err == nil {
		err = json.Unmarshal(out, &s)
	}
	return s, err
}

// MustRun runs a command that must succeed, and returns what it prints.
func (p *POP) MustRun(t testing.TB, args ...string) string {
	t.Helper()
	code, out, errs := p.Run(t, args...)
	if code != 0 {
		t.Fatalf("edgeproxy %s on %s: exit code %d: %s%s", strings.Join(args, " "), p.Node, code, errs, WGStates(p))
	}
	p.afterCommand(args)
	return out
}

// Peer returns the peer with this name. A POP that changes its key is there
// twice; then Peer returns the entry with the latest handshake.
func (s WGStatus) Peer(name string) (found WGPeer, err error) {
	err = fmt.Errorf("no peer %s in %q", name, s.Names(""))
	for _, p := range s.Peers {
		if p.Name == name && (err != nil || p.Handshake.After(found.Handshake)) {
			found, err = p, nil
		}
	}
	return found, err
}

// Names returns the names of the peers of a kind, sorted and each once. "" is
// any kind.
func (s WGStatus) Names(kind string) []string {
	var names []string
	for _, p := range s.Peers {
		if kind == "" || p.Kind == kind {
			names = append(names, p.Name)
		}
	}
	slices.Sort(names)
	return slices.Compact(names)
}

// OverlayAddrs waits until a POP has addresses of both families in the overlay, and
// returns them.
func (p *POP) OverlayAddrs(t testing.TB) (four, six netip.Addr) {
	t.Helper()
	Eventually(t, WaitTimeout, func() error {
		s, err := p.WG()
		if err == nil {
			four, six, err = AddrsByFamily(s.Addresses)
		}
		if err != nil {
			err = fmt.Errorf("%s: %w; error %q", p.Node, err, s.Error)
		}
		return err
	})
	return four, six
}

// AddrsByFamily returns the IPv4 and the IPv6 address in all. It returns an error
// unless there is exactly one of each.
func AddrsByFamily(all []netip.Prefix) (four, six netip.Addr, err error) {
	for _, a := range all {
		if a.Addr().Is4() {
			four = a.Addr()
		} else {
			six = a.Addr()
		}
	}
	if len(all) != 2 || !four.IsValid() || !six.IsValid() {
		err = fmt.Errorf("addresses %q, want one of IPv4 and one of IPv6", all)
	}
	return four, six, err
}

// wgState returns the state of a POP's overlay in one line.
func (p *POP) wgState() string {
	s, err := p.WG()
	if err != nil {
		return p.Node + ": wg: " + err.Error()
	}
	line := fmt.Sprintf("%s: wg %s %s port %d key %.6s addresses %v %s hub %v error %q problems %q, peers", p.Node, s.Mode, s.Interface, s.Port, s.PublicKey, s.Addresses, s.Topology, s.Hub, s.Error, s.Problems)
	for _, x := range s.Peers {
		heard := "never"
		if !x.Handshake.IsZero() {
			heard = time.Since(x.Handshake).Round(time.Second).String() + " ago"
		}
		line += fmt.Sprintf(" %s(%s %.6s %s %v %s +%d -%d)", x.Name, x.Kind, x.PublicKey, x.Endpoint, x.AllowedIPs, heard, x.Received, x.Sent)
	}
	return line
}

// WGStates returns the state of the overlay of each POP, one in each line.
func WGStates(pops ...*POP) string {
	var s strings.Builder
	for _, p := range pops {
		s.WriteString("\n" + p.wgState())
	}
	return s.String()
}

// QuickConfig is a configuration file for wg-quick(8), with the keys that edgeproxy
// prints.
type QuickConfig struct {
	Text       string
	PrivateKey string // empty if the file has none
	Addresses  []netip.Prefix
	mtu        int
	Port       int // 0: any
	Peers      []QuickPeer
}

type QuickPeer struct {
	PublicKey, Endpoint string
	AllowedIPs          []netip.Prefix
	Keepalive           int // seconds
}

// ParseQuick parses a configuration file. It returns an error if there is a key
// that edgeproxy should not print.
func ParseQuick(text string) (q QuickConfig, err error) {
	q.Text = text
	section := ""
	number := func(value string) int {
		n, e := strconv.Atoi(value)
		err = errors.Join(err, e)
		return n
	}
	prefixes := func(value string) (all []netip.Prefix) {
		for field := range strings.SplitSeq(value, ",") {
			p, e := netip.ParsePrefix(strings.TrimSpace(field))
			err = errors.Join(err, e)
			all = append(all, p)
		}
		return all
	}
	for line := range strings.Lines(text) {
		line, _, _ = strings.Cut(line, "#")
		line = strings.TrimSpace(line)
		key, value, _ := strings.Cut(line, "=")
		key, value = strings.TrimSpace(key), strings.TrimSpace(value)
		if line == "[Peer]" {
			q.Peers = append(q.Peers, QuickPeer{})
		}
		last := len(q.Peers) - 1
		switch {
		case line == "":
		case line == "[Interface]" || line == "[Peer]":
			section = line
		case section == "[Interface]" && key == "PrivateKey":
			q.PrivateKey = value
		case section == "[Interface]" && key == "Address":
			q.Addresses = append(q.Addresses, prefixes(value)...)
		case section == "[Interface]" && key == "MTU":
			q.mtu = number(value)
		case section == "[Interface]" && key == "ListenPort":
			q.Port = number(value)
		case section == "[Peer]" && key == "PublicKey":
			q.Peers[last].PublicKey = value
		case section == "[Peer]" && key == "Endpoint":
			q.Peers[last].Endpoint = value
		case section == "[Peer]" && key == "AllowedIPs":
			q.Peers[last].AllowedIPs = append(q.Peers[last].AllowedIPs, prefixes(value)...)
		case section == "[Peer]" && key == "PersistentKeepalive":
			q.Peers[last].Keepalive = number(value)
		default:
			err = errors.Join(err, fmt.Errorf("strange line %q in %q", line, section))
		}
	}
	return q, err
}

// withPrivateKey returns the text with the private key and the port added, if it has
// none. Only the owner of the device knows them.
func (q QuickConfig) withPrivateKey(private string, port int) string {
	own := ""
	if q.PrivateKey == "" {
		own += "PrivateKey = " + private + "\n"
	}
	if q.Port == 0 && port != 0 {
		own += fmt.Sprintf("ListenPort = %d\n", port)
	}
	return strings.Replace(q.Text, "[Interface]\n", "[Interface]\n"+own, 1)
}

// AddDevice adds a plain device to the overlay on this POP, and returns the
// configuration file that the command prints.
func (p *POP) AddDevice(t testing.TB, name, region string, more ...string) QuickConfig {
	t.Helper()
	return p.runForConfig(t, append([]string{"wg", "peer", "add", "--name", name, "--region", region}, more...)...)
}

// ExportConfig returns the configuration file of a plain device or a POP, as this
// POP exports it: without the private key.
func (p *POP) ExportConfig(t testing.TB, name string) QuickConfig {
	t.Helper()
	q := p.runForConfig(t, "wg", "export", name)
	if q.PrivateKey != "" || len(LinesWith(q.Text, "# PrivateKey = ")) != 1 {
		t.Fatalf("wg export %s knows a private key, or does not say where it belongs:\n%s", name, q.Text)
	}
	return q
}

func (p *POP) runForConfig(t testing.TB, args ...string) QuickConfig {
	t.Helper()
	text := p.MustRun(t, args...)
	q, err := ParseQuick(text)
	if err != nil {
		t.Fatalf("edgeproxy %s: %v:\n%s", strings.Join(args, " "), err, text)
	}
	return q
}

// RotateWGKey changes a POP's key and returns the old and the new public key.
func (p *POP) RotateWGKey(t testing.TB) (old, next string) {
	t.Helper()
	before, err := p.WG()
	if err != nil {
		t.Fatal(err)
	}
	out := p.MustRun(t, "wg", "rotate")
	after, err := p.WG()
	if err != nil || after.PublicKey == before.PublicKey || !ContainsAll(out, []string{before.PublicKey, after.PublicKey}) {
		t.Fatalf("rotate on %s printed %q; its key was %s and is %s, %v", p.Node, out, before.PublicKey, after.PublicKey, err)
	}
	if !slices.Equal(before.Addresses, after.Addresses) {
		t.Errorf("rotate on %s: its addresses were %v and are %v", p.Node, before.Addresses, after.Addresses)
	}
	return before.PublicKey, after.PublicKey
}

// RouteAllTo makes one backend the only healthy one, and waits until clients of all
// POPs get it.
func (m *Mesh) RouteAllTo(t testing.TB, id string) {
	t.Helper()
	WaitForEqualRows(t, WaitTimeout, m.POPs...) // a row that has not reached this POP would not be changed
	if err := m.POPs[0].Write("UPDATE backends SET healthy=(id='" + id + "')"); err != nil {
		t.Fatal(err)
	}
	for _, p := range m.POPs {
		err := WaitFor(WaitTimeout, func() error {
			list, err := GetJSON[api.BackendList](p, "backends")
			if err != nil {
				return err
			}
			for _, b := range list.Backends { // else a client may get to the right one by chance
				if b.ID != id && b.State != "unhealthy" {
					return fmt.Errorf("%s still has %s as %s", p.Node, b.ID, b.State)
				}
			}
			return p.CheckBackend("", id)
		})
		if err != nil {
			t.Fatalf("clients of %s to %s: %v%s", p.Node, id, err, WGStates(m.POPs...))
		}
	}
}

// LongLine is a line of 256 KiB. It needs many packets, some of them of the
// maximum size.
var LongLine = strings.Repeat("0123456789abcdef", 16<<10)

// CheckLongLines sends a long line through each POP to a backend, and checks that it
// comes back.
func (m *Mesh) CheckLongLines(t testing.TB, id string) {
	t.Helper()
	for _, p := range m.POPs {
		v, err := p.DialBackend("")
		if err == nil {
			err = v.Echo(LongLine)
			v.Close()
		}
		if err == nil && v.Backend != id {
			err = fmt.Errorf("the client got %s", v.Backend)
		}
		if err != nil {
			t.Errorf("%d bytes by %s to %s: %v%s", len(LongLine), p.Node, id, err, WGStates(m.POPs...))
		}
	}
}

// WaitForPeerGone waits until no POP has a peer with this name.
func (m *Mesh) WaitForPeerGone(t testing.TB, name string, within time.Duration) {
	t.Helper()
	Eventually(t, within, func() error {
		for _, p := range m.POPs {
			s, err := p.WG()
			if err != nil {
				return err
			}
			if _, err := s.Peer(name); err == nil {
				return fmt.Errorf("%s still has %s%s", p.Node, name, WGStates(p))
			}
		}
		return nil
	})
}

// WaitForDevices waits until each POP has these plain devices and no others.
func (m *Mesh) WaitForDevices(t testing.TB, names ...string) {
	t.Helper()
	slices.Sort(names)
	Eventually(t, WaitTimeout, func() error {
		for _, p := range m.POPs {
			s, err := p.WG()
			if got := s.Names("peer"); err != nil || !slices.Equal(got, names) {
				return fmt.Errorf("%s has the plain devices %q, want %q (%v)%s", p.Node, got, names, err, WGStates(p))
			}
		}
		return nil
	})
}
