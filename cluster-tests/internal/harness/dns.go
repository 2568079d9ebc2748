package harness

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os/exec"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/miekg/dns"
)

// WithDNS makes a POP answer DNS on a free port.
const WithDNS = "EDGEPROXY_DNS_ADDR=127.0.0.1:0"

// Lookup is a DNS query.
type Lookup struct {
	Name, Qtype string
	Subnet      string // EDNS client subnet
	TCP         bool
}

// Dig returns the data of the POP's answer, a record a line. It runs dig if that
// is installed, and otherwise does the same: after a truncated answer it asks
// again by TCP.
func (p *POP) Dig(t testing.TB, l Lookup) string {
	t.Helper()
	if path, err := exec.LookPath("dig"); err == nil {
		host, port, _ := net.SplitHostPort(p.DNS)
		args := []string{"@" + host, "-p", port, "+short", "+norecurse", "+tries=3", "+time=5"}
		if l.TCP {
			args = append(args, "+tcp")
		}
		if l.Subnet != "" {
			args = append(args, "+subnet="+l.Subnet)
		}
		out, err := exec.Command(path, append(args, l.Name, l.Qtype)...).CombinedOutput()
		if err != nil {
			t.Fatalf("dig %+v: %v\n%s", l, err, out)
		}
		return strings.TrimSpace(string(out))
	}
	answer := p.MustQueryDNS(t, l)
	if answer.Truncated {
		l.TCP = true
		answer = p.MustQueryDNS(t, l)
	}
	var lines []string
	for _, rr := range answer.Answer {
		lines = append(lines, strings.ReplaceAll(strings.TrimPrefix(rr.String(), rr.Header().String()), "\t", " "))
	}
	return strings.Join(lines, "\n")
}

// MustQueryDNS returns the POP's whole answer. The test ends if there is none.
func (p *POP) MustQueryDNS(t testing.TB, l Lookup) *dns.Msg {
	t.Helper()
	m, err := p.QueryDNS(l)
	if err != nil {
		t.Fatal(err)
	}
	return m
}

func (p *POP) QueryDNS(l Lookup) (*dns.Msg, error) {
	m := new(dns.Msg).SetQuestion(dns.Fqdn(l.Name), dns.StringToType[l.Qtype])
	m.SetEdns0(1232, false)
	if l.Subnet != "" {
		prefix := netip.MustParsePrefix(l.Subnet)
		o := &dns.EDNS0_SUBNET{Code: dns.EDNS0SUBNET, Family: 1, SourceNetmask: uint8(prefix.Bits()), Address: net.IP(prefix.Addr().AsSlice())}
		if prefix.Addr().Is6() {
			o.Family = 2
		}
		m.IsEdns0().Option = []dns.EDNS0{o}
	}
	c := dns.Client{Timeout: 5 * time.Second}
	if l.TCP {
		c.Net = "tcp"
	}
	in, _, err := c.Exchange(m, p.dnsAddr())
	return in, err
}

func (p *POP) dnsAddr() string {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.DNS
}

// CheckAddresses returns nil if the IPv4 addresses of a name are exactly these, in any order.
func (p *POP) CheckAddresses(name string, want ...string) error {
	m, err := p.QueryDNS(Lookup{Name: name, Qtype: "A"})
	if err != nil {
		return err
	}
	found := map[string]bool{}
	for _, rr := range m.Answer {
		if a, is := rr.(*dns.A); is {
			found[a.A.String()] = true
		}
	}
	ok := len(found) == len(want)
	for _, w := range want {
		ok = ok && found[w]
	}
	if !ok {
		return fmt.Errorf("%s: %s has %v, want %v", p.Node, name, SortedKeys(found), want)
	}
	return nil
}

// Resolver returns Go's own resolver, which asks this POP.
func (p *POP) Resolver() *net.Resolver {
	return &net.Resolver{PreferGo: true, Dial: func(ctx context.Context, network, _ string) (net.Conn, error) {
		return new(net.Dialer).DialContext(ctx, network, p.DNS)
	}}
}

// IsNotFound reports whether a resolver has answered that a name does not exist.
func IsNotFound(err error) bool {
	d, is := errors.AsType[*net.DNSError](err)
	return is && d.IsNotFound
}

// CheckDNSAnswer returns nil if the POP's answer for the app web sends clients of a country to exactly these addresses.
func (p *POP) CheckDNSAnswer(country string, want ...string) error {
	from, err := ClientNetwork(country)
	if err != nil {
		return err
	}
	answer, err := p.QueryDNS(Lookup{Name: "web.edge.example.com", Qtype: "A", Subnet: from.Masked().String()})
	if err != nil {
		return err
	}
	var got []string
	for _, rr := range answer.Answer {
		got = append(got, rr.(*dns.A).A.String())
	}
	if !slices.Equal(slices.Sorted(slices.Values(got)), slices.Sorted(slices.Values(want))) || !answer.Authoritative {
		return fmt.Errorf("%s answers %v to %s, want %v", p.Node, answer, country, want)
	}
	return nil
}
