package main

import (
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"strings"
	"time"

	"github.com/edgeproxy/edgeproxy/api"
	"github.com/miekg/dns"
)

// parentCheck asks the name servers of the parent zone for the delegation. A resolver would return the records that the POPs serve themselves.
type parentCheck struct {
	resolver string // ip[:port] that finds the parent; "": that of this machine
	port     string // of the parent's servers
}

// check sets Found if the parent has the records and their name servers are POPs that can be asked; otherwise it sets Problem. A DS
// record is a problem, because resolvers would refuse the unsigned answers of the POPs.
func (d *delegation) check(ctx context.Context, p *parentCheck, servers []api.NameServer) {
	for _, s := range servers {
		if s.Problem != "" {
			d.Problem = s.Name + " cannot answer DNS queries, because " + s.Problem + ": choose name servers again with --servers"
			return
		}
	}
	parent, err := p.findParent(ctx, d.Zone)
	if err != nil {
		d.Problem = "cannot check the DNS records: " + err.Error()
		return
	}
	found, err := queryDNS(ctx, parent, d.Zone, dns.TypeNS, false)
	if err != nil {
		d.Problem = "cannot check the DNS records: " + err.Error()
		return
	}
	names, addrs := referral(found, d.Zone)
	var wantNames, wantAddrs []string
	for _, s := range servers {
		wantNames = append(wantNames, s.Name+"."+d.Zone+".")
		wantAddrs = append(wantAddrs, s.Addrs...)
	}
	slices.Sort(wantNames)
	slices.Sort(wantAddrs)
	switch signed, err := queryDNS(ctx, parent, d.Zone, dns.TypeDS, false); {
	case len(names) == 0:
		d.Problem = "the parent zone does not have the NS records of this zone yet"
	case !slices.Equal(names, wantNames):
		d.Problem = "the parent zone lists other name servers: " + strings.Join(names, " ")
	case !slices.Equal(addrs, wantAddrs):
		d.Problem = "the parent zone lists the name servers with other addresses: " + strings.Join(addrs, " ")
	case err == nil && slices.ContainsFunc(signed.Answer, func(rr dns.RR) bool { return rr.Header().Rrtype == dns.TypeDS }):
		d.Problem = "the parent zone has a DS record for this zone: remove the record, because the POPs do not support DNSSEC"
	default:
		d.Found = true
	}
}

// referral returns the sorted name servers of a zone in an answer, and their addresses.
func referral(m *dns.Msg, zone string) (names, addrs []string) {
	for _, rr := range slices.Concat(m.Answer, m.Ns, m.Extra) {
		switch rr := rr.(type) {
		case *dns.NS:
			if strings.EqualFold(rr.Hdr.Name, zone+".") {
				names = append(names, strings.ToLower(rr.Ns))
			}
		case *dns.A:
			addrs = append(addrs, rr.A.String())
		case *dns.AAAA:
			addrs = append(addrs, rr.AAAA.String())
		}
	}
	slices.Sort(names)
	slices.Sort(addrs)
	return slices.Compact(names), slices.Compact(addrs)
}

// findParent returns the address of a name server of the nearest zone above that has one.
func (p *parentCheck) findParent(ctx context.Context, zone string) (string, error) {
	resolver, err := p.resolverAddr()
	if err != nil {
		return "", err
	}
	for _, above, more := strings.Cut(zone, "."); more; _, above, more = strings.Cut(above, ".") {
		m, err := queryDNS(ctx, resolver, above, dns.TypeNS, true)
		if err != nil {
			return "", err
		}
		for _, rr := range m.Answer {
			ns, ok := rr.(*dns.NS)
			if !ok {
				continue
			}
			for _, kind := range []uint16{dns.TypeA, dns.TypeAAAA} {
				found, err := queryDNS(ctx, resolver, ns.Ns, kind, true)
				if err != nil {
					continue
				}
				if _, addrs := referral(found, ""); len(addrs) > 0 {
					return net.JoinHostPort(addrs[0], p.port), nil
				}
			}
		}
	}
	return "", fmt.Errorf("DNS resolver %s finds no name server for a parent zone of %s", resolver, zone)
}

func (p *parentCheck) resolverAddr() (string, error) {
	if p.resolver == "" {
		cfg, err := dns.ClientConfigFromFile("/etc/resolv.conf")
		if err != nil || len(cfg.Servers) == 0 {
			return "", errors.New("no DNS server in /etc/resolv.conf; give a server with --resolver")
		}
		return net.JoinHostPort(cfg.Servers[0], cfg.Port), nil
	}
	if _, _, err := net.SplitHostPort(p.resolver); err != nil {
		return net.JoinHostPort(strings.Trim(p.resolver, "[]"), "53"), nil
	}
	return p.resolver, nil
}

// queryDNS sends one query to a DNS server, and again by TCP if the answer is too long for UDP. It returns an error if the response code is neither NOERROR nor NXDOMAIN.
func queryDNS(ctx context.Context, server, name string, kind uint16, recurse bool) (*dns.Msg, error) {
	m := new(dns.Msg)
	m.SetQuestion(dns.Fqdn(name), kind)
	m.RecursionDesired = recurse
	client := dns.Client{Timeout: 3 * time.Second}
	answer, _, err := client.ExchangeContext(ctx, m, server)
	if err == nil && answer.Truncated {
		client.Net = "tcp"
		answer, _, err = client.ExchangeContext(ctx, m, server)
	}
	if err != nil {
		return nil, err
	}
	if answer.Rcode != dns.RcodeSuccess && answer.Rcode != dns.RcodeNameError {
		return nil, fmt.Errorf("DNS server %s answers with the error %s for the name %s", server, dns.RcodeToString[answer.Rcode], name)
	}
	return answer, nil
}
