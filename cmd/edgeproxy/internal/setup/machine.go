package setup

import (
	"cmp"
	"context"
	"encoding/base64"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"github.com/edgeproxy/edgeproxy/config"
	"github.com/edgeproxy/edgeproxy/internal/netx"
)

// DefaultFile is the configuration file that the packages' service reads.
const DefaultFile = "/etc/edgeproxy/edgeproxy.yaml"

// keyName is the file of the mesh's secret, beside the configuration file.
const keyName = "cluster.key"

// Answers are the settings that a person chooses. Empty ones keep the value of the file, or
// the default.
type Answers struct {
	Region, Name, PublicAddr, Listen string
	Place                            string // a city: it gives the position, and the region if Region is empty
	PublicZone                       string // domain that is delegated to the POPs
	Secure                           bool   // no default listener, and a token for the API
	BehindNAT                        bool   // the machine accepts no connections
	Interactive                      bool   // a person has answered questions, so even a suggested address becomes public_addr

	guessedAddr bool // PublicAddr was only suggested
}

// Or returns the answers, with the suggested name and address if they have none.
func (a Answers) Or(suggested Answers) Answers {
	a.guessedAddr = a.PublicAddr == ""
	a.Name, a.PublicAddr = cmp.Or(a.Name, suggested.Name), cmp.Or(a.PublicAddr, suggested.PublicAddr)
	return a
}

// Suggest returns a name and an address for this machine, which joins at the seeds.
func Suggest(seeds []Seed) Answers {
	var addrs []netip.Addr
	for _, s := range seeds {
		if addr, err := netip.ParseAddr(s.Host); err == nil {
			addrs = append(addrs, addr)
		}
	}
	a := Answers{PublicAddr: netx.GuessHost(addrs).String()}
	if host, err := os.Hostname(); err == nil {
		a.Name, _, _ = strings.Cut(strings.ToLower(host), ".")
	}
	return a
}

// CheckAnswers returns an error if an answer is no value for its setting.
func CheckAnswers(a Answers) error {
	if _, _, err := locate(a.Place); err != nil {
		return err
	}
	m := Machine{file: DefaultFile}
	return m.set(a.values())
}

// RegionCode returns the region that the answers give, or "" if they give none.
func (a Answers) RegionCode() string {
	region, _, _ := locate(a.Place)
	return cmp.Or(a.Region, region)
}

func (a Answers) values() []Value {
	_, position, _ := locate(a.Place) // CheckAnswers reports the error
	all := []Value{{"region", a.RegionCode()}, {"position", position}, {"node_id", a.Name}, {"listen_addr", a.Listen}, {"public_zone", a.PublicZone}}
	if !a.guessedAddr { // otherwise the POP guesses too, and follows a new lease
		all = append(all, Value{"advertise_addr", a.PublicAddr})
	}
	if isPublic := a.PublicZone != "" || a.Interactive || !a.guessedAddr; isPublic && !a.BehindNAT {
		all = append(all, Value{"public_addr", a.PublicAddr})
	}
	return all
}

// Machine is a POP that is being set up. Nothing is written before Write.
type Machine struct {
	Config *config.Config // with the new settings

	file, content string
	secrets       map[string]string // content of the files that Write creates, by path
	behindNAT     bool
}

// New prepares the configuration file of a POP. Settings that the file has already are kept, unless
// there is an answer for them. The token of the first POP has only a key. The error says what is wrong
// with an answer.
func New(file string, a Answers, t Token) (*Machine, error) {
	old, err := config.ReadFile(file)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, err
	}
	if len(old) == 0 {
		old = []byte(Template)
	}
	var seeds []string
	for _, s := range t.Seeds {
		seeds = append(seeds, s.String())
	}
	m := &Machine{file: file, content: string(old), secrets: map[string]string{keyFileOf(file): t.Key}, behindNAT: a.BehindNAT}
	err = m.set(append(a.values(), Value{"cluster_key", "@" + keyFileOf(file)}, Value{"join", strings.Join(seeds, ",")}))
	if err == nil && a.Secure {
		err = m.makeSecure()
	}
	return m, err
}

// set changes settings, and loads the result with the secrets that are not written yet.
func (m *Machine) set(values []Value) (err error) {
	m.content = Fill(m.content, values)
	m.Config, _, err = config.Load(nil, []string{"EDGEPROXY_CONFIG=" + m.file}, func(path string) ([]byte, error) {
		if path == m.file {
			return []byte(m.content), nil
		}
		if secret, ok := m.secrets[path]; ok {
			return []byte(secret), nil
		}
		return config.ReadFile(path)
	})
	return byFlags(err)
}

// byFlags makes an error name the flags of wrong answers, not the lines of the file, because that
// is not written yet.
func byFlags(err error) error {
	problems, ok := errors.AsType[config.Problems](err)
	if !ok {
		return err
	}
	flags := map[string]string{"region": "--region", "node_id": "--name", "advertise_addr": "--public-addr", "listen_addr": "--listen", "public_zone": "--public-zone", "public_addr": "--public-addr"}
	for i := range problems {
		problems[i].Source = cmp.Or(flags[problems[i].Key], problems[i].Source)
	}
	return problems
}

// Open reads the configuration of a machine. The error wraps fs.ErrNotExist if there is no such file, and
// fs.ErrPermission if this user cannot read the file or a secret that it names.
func Open(file string) (*Machine, error) {
	var readErr error
	cfg, _, err := config.Load(nil, []string{"EDGEPROXY_CONFIG=" + file}, func(path string) ([]byte, error) {
		body, err := config.ReadFile(path)
		if errors.Is(err, fs.ErrPermission) || path == file && errors.Is(err, fs.ErrNotExist) {
			readErr = err
		}
		return body, err
	})
	if err != nil {
		return nil, cmp.Or(readErr, err)
	}
	return &Machine{Config: cfg, file: file}, nil
}

// keyFileOf returns the file of the secret beside a configuration file.
func keyFileOf(file string) string { return filepath.Join(filepath.Dir(file), keyName) }

// database returns the path of the POP's database. The packages' service has it from its unit.
func (m *Machine) database() string {
	if m.file == DefaultFile && !m.Config.Explicit("db_path") {
		return serviceData
	}
	return m.Config.DBPath
}

// Write writes the secrets and then the configuration file.
func (m *Machine) Write() error {
	if err := os.MkdirAll(filepath.Dir(m.file), 0o755); err != nil {
		return err
	}
	for path, secret := range m.secrets {
		if err := writeFile(path, secret+"\n"); err != nil {
			return err
		}
	}
	return writeFile(m.file, m.content)
}

// Ports returns the addresses that the POP will listen on.
func (m *Machine) Ports() (ports []Port) {
	add := func(network, addr, purpose, flag string) {
		if at, err := listenAddr(addr); err == nil {
			ports = append(ports, Port{network, at, purpose, flag})
		}
	}
	c := m.Config
	add("tcp", c.Listen, "clients", "--listen")
	add("tcp", c.APIAddr, "admin API", "api_addr in "+m.file)
	add("tcp", c.GossipAddr, "other POPs", "gossip_addr in "+m.file)
	add("udp", c.GossipAddr, "other POPs", "gossip_addr in "+m.file)
	add("tcp", c.SyncAddr, "other POPs", "sync_addr in "+m.file)
	return ports
}

// listenAddr parses the address of a setting. Without a host it is every address.
func listenAddr(text string) (netip.AddrPort, error) {
	host, port, err := net.SplitHostPort(text)
	if err != nil {
		return netip.AddrPort{}, err
	}
	n, err := strconv.ParseUint(port, 10, 16)
	if err != nil {
		return netip.AddrPort{}, err
	}
	addr := netip.IPv6Unspecified() // and IPv4
	switch host {
	case "":
	case "localhost":
		addr = netip.AddrFrom4([4]byte{127, 0, 0, 1})
	default:
		if addr, err = netip.ParseAddr(host); err != nil {
			return netip.AddrPort{}, err
		}
	}
	return netip.AddrPortFrom(addr, uint16(n)), nil
}

// Firewall returns lines with the ports that must be open and what connects to them, or none if all
// ports are on loopback.
func (m *Machine) Firewall() []string {
	open := map[string][]string{}
	for _, p := range m.Ports() {
		if !p.Addr.Addr().IsLoopback() {
			open[p.Purpose] = append(open[p.Purpose], fmt.Sprintf("%d/%s", p.Addr.Port(), p.Network))
		}
	}
	if len(open) > 0 { // not among Ports: the POP listens there only when it has a site
		open["clients, for web sites"] = []string{"80/tcp", "443/tcp"}
	}
	if len(m.Config.PublicZones) > 0 { // not one of Ports: the POP answers beside another DNS server of this machine
		open["everybody"] = []string{"53/tcp", "53/udp"}
	}
	var lines []string
	for _, from := range slices.Sorted(maps.Keys(open)) {
		lines = append(lines, fmt.Sprintf("%s from %s", strings.Join(open[from], " "), from))
	}
	return lines
}

// Token returns what the next machine needs to join through this POP. It has the key that is in use, which is
// not the configured one after a change of the secret.
func (m *Machine) Token(ctx context.Context) (Token, error) {
	gossip, err := listenAddr(m.Config.GossipAddr)
	if err != nil {
		return Token{}, err
	}
	sync, err := listenAddr(m.Config.SyncAddr)
	if err != nil {
		return Token{}, err
	}
	ring, err := m.keyring()
	if err != nil {
		return Token{}, err
	}
	self := Seed{Host: m.advertised(ctx, gossip.Addr()).String(), GossipPort: gossip.Port(), SyncPort: sync.Port()}
	return Token{Key: base64.StdEncoding.EncodeToString(ring.Primary().Gossip()), Seeds: []Seed{self}, Secure: m.Secure()}, nil
}
