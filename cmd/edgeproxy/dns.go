package main

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"strconv"
	"strings"
	"time"

	"github.com/miekg/dns"
	"github.com/spf13/cobra"
)

func newDNS(c *cli) *cobra.Command {
	cmd := makeGroup(&cobra.Command{
		Use:     "dns",
		GroupID: groupAsk,
		Short:   "Query the DNS server of a POP, and manage public zones",
		Long: `Queries the DNS server of a POP, and manages public zones. If EDGEPROXY_DNS_ADDR
is set, the POP answers these names of the mesh:

  APP.internal            backends of the app, in the order in which the proxy
                          would pick them for the DNS client; A and AAAA
  REGION.APP.internal     backends of the app in one region
  nearest.APP.internal    the first backend of APP.internal
  _APP._tcp.internal      backends of the app with their ports; SRV
  ID.backends.internal    one backend; REGION.backends.internal: all in a region
  NODE.pops.internal      one POP; REGION.pops.internal: all in a region
  NAME.peers.internal     a WireGuard peer that is not a POP
  regions.internal        TXT; also pops.internal

The POP also answers PTR queries for the addresses of the WireGuard overlay.`,
		Example: `  edgeproxy dns query shop.internal`,
	})
	cmd.AddCommand(newDNSQuery(c), newDNSDelegation(c), newDNSRecord(c))
	return cmd
}

// dnsQuery has the flags of "edgeproxy dns query".
type dnsQuery struct {
	target
	server, client string
	tcp            bool
}

func newDNSQuery(c *cli) *cobra.Command {
	q := &dnsQuery{cli: c}
	cmd := &cobra.Command{
		Use:   "query NAME [TYPE]",
		Short: "Look up a DNS name, as dig does",
		Long: `Looks up a name at the DNS server of a POP, or at another server (--server), and
prints the records. The default TYPE is A. If NAME is an IP address, the lookup
is a reverse lookup (PTR). --client shows the answer that a client in that
network would get. If the answer is truncated, the query is repeated over TCP.

The exit code is 1 if the name does not exist, the query is refused, or the
server does not answer. It is 0 if the name exists, even without such records.` + runningHelp,
		Example: `  edgeproxy dns query shop.internal
  edgeproxy dns query _shop._tcp.internal SRV
  edgeproxy dns query nearest.shop.internal --client 200.160.2.0/24
  edgeproxy dns query 10.50.2.7
  edgeproxy dns query internal SOA --server 127.0.0.1:5300 --tcp --json`,
		Args: cobra.ArbitraryArgs,
		RunE: func(cmd *cobra.Command, args []string) error {
			m, err := q.message(cmd, args)
			if err != nil {
				return err
			}
			server, err := q.serverAddr(cmd)
			if err != nil {
				return err
			}
			return q.print(cmd.Context(), server, m)
		},
	}
	q.addRunningFlags(cmd.Flags())
	cmd.Flags().StringVar(&q.server, "server", "", "DNS server, `host:port` (default the DNS server of the POP)")
	cmd.Flags().StringVar(&q.client, "client", "", "ask as if the client had this `address` or network (EDNS client subnet)")
	cmd.Flags().BoolVar(&q.tcp, "tcp", false, "use TCP instead of UDP")
	return cmd
}

// message returns the query for the arguments.
func (q *dnsQuery) message(cmd *cobra.Command, args []string) (*dns.Msg, error) {
	qtype := dns.TypeA
	switch len(args) {
	case 0:
		return nil, checkArgs("a NAME")(cmd, args)
	case 1:
	case 2:
		known := false
		if qtype, known = dns.StringToType[strings.ToUpper(args[1])]; !known {
			return nil, usagef("%q is not a DNS record type, such as A, AAAA, SRV, TXT, PTR, SOA or NS", args[1])
		}
	default:
		return nil, checkArgs("a NAME", "a TYPE")(cmd, args)
	}
	name := dns.Fqdn(args[0])
	if _, err := netip.ParseAddr(args[0]); err == nil {
		if name, err = dns.ReverseAddr(args[0]); err != nil {
			return nil, usagef("%q is not a valid IP address for a reverse DNS lookup", args[0])
		}
		if len(args) == 1 {
			qtype = dns.TypePTR
		}
	}
	if _, ok := dns.IsDomainName(name); !ok {
		return nil, usagef("%q is not a valid domain name", args[0])
	}
	m := new(dns.Msg).SetQuestion(name, qtype)
	m.SetEdns0(1232, false)
	if q.client != "" {
		p, err := netip.ParsePrefix(q.client)
		if err != nil {
			var a netip.Addr
			a, err = netip.ParseAddr(q.client)
			p = netip.PrefixFrom(a, a.BitLen())
		}
		if err != nil || p.Addr().Zone() != "" || p.Addr().Is4In6() {
			return nil, usagef("--client: %q is not an IP address or network, such as 200.160.2.0/24", q.client)
		}
		p = p.Masked()
		o := &dns.EDNS0_SUBNET{Code: dns.EDNS0SUBNET, Family: 1, SourceNetmask: uint8(p.Bits()), Address: net.IP(p.Addr().AsSlice())}
		if p.Addr().Is6() {
			o.Family = 2
		}
		m.IsEdns0().Option = []dns.EDNS0{o}
	}
	return m, nil
}

// serverAddr returns the host:port of the server to ask.
func (q *dnsQuery) serverAddr(cmd *cobra.Command) (string, error) {
	if q.server != "" {
		host, port, err := net.SplitHostPort(q.server)
		if err != nil {
			host, port = strings.Trim(q.server, "[]"), "53"
		}
		return net.JoinHostPort(host, port), nil
	}
	r, err := q.findChecked(cmd)
	if err != nil {
		return "", err
	}
	defer r.Close()
	addr := r.pop.DNS
	if r.file == "" {
		st, err := r.Status(cmd.Context())
		if err != nil {
			return "", err
		}
		addr = st.DNS
	}
	if addr == "" {
		return "", errors.New("the DNS server of the POP is off: start the POP with EDGEPROXY_DNS_ADDR, such as 127.0.0.1:5300, or name another server with --server host:port")
	}
	if at, err := netip.ParseAddrPort(addr); err == nil && at.Addr().IsUnspecified() {
		addr = netip.AddrPortFrom(netip.AddrFrom4([4]byte{127, 0, 0, 1}), at.Port()).String()
		if at.Addr().Is6() {
			addr = net.JoinHostPort("localhost", strconv.Itoa(int(at.Port()))) // IPv4 or IPv6
		}
	}
	return addr, nil
}

const (
	dnsTimeout     = 2 * time.Second // timeout of one attempt
	maxDNSAttempts = 3
)

// ask asks the server, up to maxDNSAttempts times. After a truncated answer it asks again by TCP. network
// and took are those of the last attempt.
func (q *dnsQuery) ask(ctx context.Context, server string, m *dns.Msg) (in *dns.Msg, network string, took time.Duration, err error) {
	network = "udp"
	if q.tcp {
		network = "tcp"
	}
	for try := 1; ; try++ {
		client := dns.Client{Net: network, Timeout: dnsTimeout}
		in, took, err = client.ExchangeContext(ctx, m, server)
		switch {
		case err == nil && in.Truncated && network == "udp":
			network = "tcp"
		case err == nil || try >= maxDNSAttempts || ctx.Err() != nil:
			return in, network, took, err
		}
	}
}

// dnsAnswer is the output of --json.
type dnsAnswer struct {
	Server        string      `json:"server"`
	Protocol      string      `json:"protocol"`
	Name          string      `json:"name"`
	Type          string      `json:"type"`
	Rcode         string      `json:"rcode"`
	Authoritative bool        `json:"authoritative"`
	Recursion     bool        `json:"recursion_available"`    // the server asks other servers for this client
	Scope         *uint8      `json:"client_scope,omitempty"` // prefix length of the client's network for which the answer holds
	Took          float64     `json:"took_ms"`
	Answers       []dnsRecord `json:"answers"`
	Authority     []dnsRecord `json:"authority"`
	Additional    []dnsRecord `json:"additional"`
}

type dnsRecord struct {
	Name string `json:"name"`
	TTL  uint32 `json:"ttl"`
	Type string `json:"type"`
	Data string `json:"data"`
}

func dnsRecords(list []dns.RR) []dnsRecord {
	all := []dnsRecord{}
	for _, rr := range list {
		if h := rr.Header(); h.Rrtype != dns.TypeOPT {
			all = append(all, dnsRecord{h.Name, h.Ttl, dns.Type(h.Rrtype).String(), strings.TrimPrefix(rr.String(), h.String())})
		}
	}
	return all
}

func (q *dnsQuery) print(ctx context.Context, server string, m *dns.Msg) error {
	asked := m.Question[0]
	in, network, took, err := q.ask(ctx, server, m)
	if err != nil {
		return fmt.Errorf("%s does not answer over %s: %w; check that this is the address of a DNS server (\"edgeproxy status\" shows the POP's DNS address)", server, strings.ToUpper(network), err)
	}
	a := dnsAnswer{
		Server: server, Protocol: network, Name: asked.Name, Type: dns.Type(asked.Qtype).String(), Rcode: dns.RcodeToString[in.Rcode],
		Authoritative: in.Authoritative, Recursion: in.RecursionAvailable, Took: float64(took) / float64(time.Millisecond),
		Answers: dnsRecords(in.Answer), Authority: dnsRecords(in.Ns), Additional: dnsRecords(in.Extra),
	}
	if opt := in.IsEdns0(); opt != nil {
		for _, o := range opt.Option {
			if s, is := o.(*dns.EDNS0_SUBNET); is {
				a.Scope = &s.SourceScope
			}
		}
	}
	if err := q.cli.printResult(a, func() error { return q.cli.printDNSRecords(a.Answers) }); err != nil {
		return err
	}
	if err := rcodeError(a); err != nil {
		return err
	}
	if len(a.Answers) == 0 && !q.cli.json {
		q.cli.printStderr(fmt.Sprintf("%s exists, but has no DNS records of type %s", a.Name, a.Type))
	}
	return nil
}

// printDNSRecords prints a table on a terminal, otherwise one record per line.
func (c *cli) printDNSRecords(all []dnsRecord) error {
	if len(all) == 0 {
		return nil
	}
	if isTerminal(c.stdout) {
		var rows [][]cell
		for _, r := range all {
			rows = append(rows, []cell{{text: r.Name}, {text: strconv.FormatUint(uint64(r.TTL), 10)}, {text: r.Type}, {text: r.Data}})
		}
		return c.printTable([]column{{name: "name"}, {"ttl", true}, {name: "type"}, {name: "data"}}, rows)
	}
	var b strings.Builder
	for _, r := range all {
		fmt.Fprintln(&b, printable(fmt.Sprintf("%s %d %s %s", r.Name, r.TTL, r.Type, strings.ReplaceAll(r.Data, "\t", " "))))
	}
	return c.print(b.String())
}

// rcodeError returns an error that explains the response code, or nil for NOERROR.
func rcodeError(a dnsAnswer) error {
	switch a.Rcode {
	case "NOERROR":
		return nil
	case "NXDOMAIN":
		return fmt.Errorf("%s does not exist according to DNS server %s (NXDOMAIN)", a.Name, a.Server)
	case "REFUSED":
		if t := dns.StringToType[a.Type]; t >= 128 && t < dns.TypeANY { // RFC 6895: meta types, such as zone transfers
			return fmt.Errorf("DNS server %s refuses queries of type %s (REFUSED)", a.Server, a.Type)
		}
		why := "EDGEPROXY_DNS_FORWARD names no server for it, or forwarding is not allowed for this client"
		if a.Recursion {
			why = "every forwarder (EDGEPROXY_DNS_FORWARD) that answers refuses the query"
		}
		return fmt.Errorf("DNS server %s does not answer for %s (REFUSED): the name is outside EDGEPROXY_DNS_DOMAIN, and %s", a.Server, a.Name, why)
	case "SERVFAIL":
		return fmt.Errorf("DNS server %s cannot resolve %s (SERVFAIL): its forwarders (EDGEPROXY_DNS_FORWARD) do not answer, or cannot resolve the name either", a.Server, a.Name)
	}
	return fmt.Errorf("DNS server %s returned the error %s for the name %s (record type %s)", a.Server, a.Rcode, a.Name, a.Type)
}
