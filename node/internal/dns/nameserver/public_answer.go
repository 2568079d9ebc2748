package nameserver

import (
	"cmp"
	"net/netip"
	"slices"
	"strconv"
	"strings"

	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/miekg/dns"
)

const (
	maxCNAMEs     = 8   // that an answer follows
	maxStringSize = 255 // bytes of one string of a TXT record
)

// answer answers a question about a name in a public zone, and follows CNAME records within the zone. scope is the
// number of bits of the client's subnet that the answer depends on.
func (x *publicIndex) answer(q dns.Question, zoneName string, c publicClient, frontDoor FrontDoor) (a answer, scope uint8) {
	var chain []dns.RR
	for {
		a, scope = x.answerName(q, zoneName, c, frontDoor)
		a.records = append(slices.Clip(chain), a.records...)
		if len(a.records) == len(chain) || len(chain) == maxCNAMEs || q.Qtype == dns.TypeCNAME || q.Qtype == dns.TypeANY {
			return a, scope
		}
		cname, ok := a.records[len(chain)].(*dns.CNAME)
		if !ok || !(&zone{zoneName}).contains(cname.Target) || slices.ContainsFunc(a.records, func(rr dns.RR) bool { return strings.EqualFold(rr.Header().Name, cname.Target) }) {
			return a, scope
		}
		chain, q.Name = a.records, cname.Target
	}
}

// answerName is answer for one name. A CNAME record hides the app and all other records of its name.
func (x *publicIndex) answerName(q dns.Question, zone string, c publicClient, frontDoor FrontDoor) (a answer, scope uint8) {
	name := apexLabel
	if full := dns.CanonicalName(q.Name); full != zone {
		name = strings.TrimSuffix(full, "."+zone)
	}
	entry, soa := x.find(name), x.soa(zone)
	if entry == nil {
		return answer{rcode: dns.RcodeNameError, authority: []dns.RR{soa}}, 0
	}
	if cnames := publicRecords(dns.Question{Name: q.Name, Qtype: dns.TypeCNAME}, zone, entry.records); len(cnames) > 0 {
		return answer{records: cnames[:1]}, 0
	}
	switch {
	case q.Qtype == dns.TypeANY && (entry.app != nil || len(entry.records) > 0 || name == apexLabel): // RFC 8482
		a.records = []dns.RR{&dns.HINFO{Hdr: header(q.Name, dns.TypeHINFO, stableTTL), Cpu: "RFC8482"}}
	case q.Qtype == dns.TypeSOA && name == apexLabel:
		soa.Hdr.Name = q.Name
		a.records = []dns.RR{soa}
	default:
		a.records = publicRecords(q, zone, entry.records)
	}
	if q.Qtype == dns.TypeNS {
		a.additional = x.glue(a.records, zone)
	}
	if v6 := q.Qtype == dns.TypeAAAA; entry.app != nil && !hasAddress(entry.records) && (v6 || q.Qtype == dns.TypeA) {
		addrs, settled := frontDoor.PublicPOPs(*entry.app, c.network, v6)
		ttl := uint32(publicTTL)
		if !settled {
			ttl, soa.Hdr.Ttl, soa.Minttl = unsettledTTL, unsettledTTL, unsettledTTL
		}
		for _, addr := range addrs {
			a.records = append(a.records, addressRecord(q.Name, q.Qtype, addr, ttl))
		}
		if len(addrs) > 0 {
			scope = c.scope
		}
	}
	if len(a.records) == 0 {
		a.authority = []dns.RR{soa}
	}
	return a, scope
}

// hasAddress reports whether the operator has set addresses for a name. Such a name gets no
// addresses of POPs.
func hasAddress(records []mesh.DNSRecord) bool {
	return slices.ContainsFunc(records, func(r mesh.DNSRecord) bool { return r.Type == "A" || r.Type == "AAAA" })
}

// publicRecords returns those of the operator's records that have the type of the question.
func publicRecords(q dns.Question, zone string, all []mesh.DNSRecord) (list []dns.RR) {
	for _, r := range all {
		if r.Type != dns.TypeToString[q.Qtype] {
			continue
		}
		ttl := uint32(defaultTTL)
		switch r.Type {
		case "NS":
			list = append(list, &dns.NS{Hdr: header(q.Name, q.Qtype, stableTTL), Ns: r.Value + "." + zone})
			continue
		case "A", "AAAA":
			list = append(list, addressRecord(q.Name, q.Qtype, netip.MustParseAddr(r.Value), stableTTL)) // package mesh has checked it
			continue
		case "TXT":
			list = append(list, &dns.TXT{Hdr: header(q.Name, q.Qtype, ttl), Txt: textStrings(r.Value)})
			continue
		case "CNAME", "MX", "SRV":
			if rr, ok := dns.NewZoneParser(strings.NewReader("@ 0 "+r.Type+" "+r.Value), zone, "").Next(); ok {
				*rr.Header() = header(q.Name, q.Qtype, ttl)
				list = append(list, rr)
			}
			continue
		}
		caa := strings.SplitN(r.Value, " ", 3) // package mesh has checked it
		flag, _ := strconv.ParseUint(caa[0], 10, 8)
		list = append(list, &dns.CAA{Hdr: header(q.Name, q.Qtype, ttl), Flag: uint8(flag), Tag: caa[1], Value: strings.Trim(caa[2], `"`)})
	}
	return list
}

// textStrings splits a text into the strings of a TXT record, which clients join again.
func textStrings(text string) (list []string) {
	for part := range slices.Chunk([]byte(text), maxStringSize) {
		list = append(list, escapeText(string(part)))
	}
	return list
}

// glue returns the addresses of the name servers in the given NS records.
func (x *publicIndex) glue(servers []dns.RR, zone string) (list []dns.RR) {
	for _, rr := range servers {
		ns, ok := rr.(*dns.NS)
		if !ok {
			continue
		}
		entry := x.names[strings.TrimSuffix(ns.Ns, "."+zone)]
		if entry == nil {
			continue
		}
		for _, kind := range []uint16{dns.TypeA, dns.TypeAAAA} {
			list = append(list, publicRecords(dns.Question{Name: ns.Ns, Qtype: kind}, zone, entry.records)...)
		}
	}
	return list
}

func (x *publicIndex) soa(zone string) *dns.SOA {
	server := "ns1"
	i := slices.IndexFunc(x.snap.DNSRecords, func(r mesh.DNSRecord) bool { return r.Type == "NS" })
	if i >= 0 {
		server = x.snap.DNSRecords[i].Value
	}
	return &dns.SOA{
		Hdr: header(zone, dns.TypeSOA, defaultTTL),
		Ns:  server + "." + zone, Mbox: "hostmaster." + zone, Serial: cmp.Or(x.serial, 1),
		Refresh: 3600, Retry: 600, Expire: 604800, Minttl: defaultTTL,
	}
}
