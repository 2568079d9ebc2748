package nameserver

import (
	"net/netip"
	"strings"
	"time"

	"github.com/edgeproxy/edgeproxy/geo"
	"github.com/edgeproxy/edgeproxy/proxy/route"
	"github.com/miekg/dns"
)

// question is a question from a client.
type question struct {
	name    string // as the client wrote it
	qtype   uint16
	client  client
	maxSize int // of the response, in bytes; records that cannot fit need not be found
}

// client is the client that an answer is for: the address that sent the query, or the network
// in the query's Client Subnet option (RFC 7871).
type client struct {
	addr       netip.Addr // invalid if the client is unknown
	singleHost bool       // addr belongs to one client, which may be bound to a backend
}

// ranker is the part of Mesh that answers need.
type ranker interface {
	Rank(q route.Query, only geo.Region, most int) []route.Ranked
	Standing(app string, only geo.Region) uint64
	Place(netip.Addr) geo.Place
}

// answer is the content of a response.
type answer struct {
	rcode                          int
	records, authority, additional []dns.RR
	perClient                      bool // other clients may get another answer
}

// answer answers a question about a name in zone z.
func (x *index) answer(q question, z *zone, r ranker, now time.Time) answer {
	e := x.find(dns.CanonicalName(q.name))
	if e == nil {
		return answer{rcode: dns.RcodeNameError, authority: []dns.RR{x.soa(z)}}
	}
	var a answer
	switch {
	case q.qtype == dns.TypeANY && e.kind != emptyNonTerminal: // RFC 8482
		a.records = []dns.RR{&dns.HINFO{Hdr: header(q.name, dns.TypeHINFO, maxTTL), Cpu: "RFC8482"}}
	case e.kind == zoneApex:
		a.records = x.apexRecords(q, z)
		if q.qtype == dns.TypeNS {
			a.additional = x.glue(now)
		}
	case e.kind == staticRecords:
		a.records = e.recordsOfType(q, now)
	case e.kind == rankedAddrs && (q.qtype == dns.TypeA && e.families&familyIPv4 != 0 || q.qtype == dns.TypeAAAA && e.families&familyIPv6 != 0):
		a.perClient = true
		a.records = e.rankedAddrRecords(q, r, now)
	case e.kind == rankedServices && q.qtype == dns.TypeSRV:
		a.perClient = true
		a.records, a.additional = x.serviceRecords(e, q, r, now)
	}
	if len(a.records) == 0 {
		a.authority = []dns.RR{x.soa(z)}
	}
	return a
}

// apexRecords returns the SOA or NS record of a zone, or nil if the question is for another
// type.
func (x *index) apexRecords(q question, z *zone) []dns.RR {
	switch q.qtype {
	case dns.TypeSOA:
		soa := x.soa(z)
		soa.Hdr.Name = q.name
		return []dns.RR{soa}
	case dns.TypeNS:
		return []dns.RR{&dns.NS{Hdr: header(q.name, dns.TypeNS, maxTTL), Ns: wordNS + "." + x.domain()}}
	}
	return nil
}

// glue returns the addresses of the server that the NS record names.
func (x *index) glue(now time.Time) (records []dns.RR) {
	name := wordNS + "." + x.domain()
	if e := x.names[name]; e != nil {
		for _, qtype := range []uint16{dns.TypeA, dns.TypeAAAA} {
			records = append(records, e.recordsOfType(question{name: name, qtype: qtype}, now)...)
		}
	}
	return records
}

// recordsOfType returns the records of the entry that have the type of the question.
func (e *entry) recordsOfType(q question, now time.Time) (records []dns.RR) {
	ttl := e.age.ttl(now, nil)
	switch q.qtype {
	case dns.TypeA, dns.TypeAAAA:
		offset := int(uint64(now.UnixNano()) >> 8 % uint64(max(1, len(e.addrs)))) // changes, so that each address comes first at times
		for i := range e.addrs {
			if len(records) == maxAddrs {
				break
			}
			a := e.addrs[(offset+i)%len(e.addrs)]
			if rr := addressRecord(q.name, q.qtype, a, ttl); rr != nil {
				records = append(records, rr)
			}
		}
	case dns.TypeTXT:
		for _, text := range e.texts {
			records = append(records, &dns.TXT{Hdr: header(q.name, dns.TypeTXT, ttl), Txt: []string{text}})
		}
	case dns.TypePTR:
		for _, name := range e.names {
			records = append(records, &dns.PTR{Hdr: header(q.name, dns.TypePTR, ttl), Ptr: name})
		}
	}
	return records
}

// escapeText escapes text for a string of a record, as package miekg/dns expects it.
func escapeText(text string) string {
	return strings.NewReplacer(`\`, `\\`, `"`, `\"`).Replace(text)
}

// addressRecord returns an A or AAAA record. It returns nil if the address is of the other
// family, or if it has a zone and so is valid on one machine only.
func addressRecord(name string, qtype uint16, a netip.Addr, ttl uint32) dns.RR {
	switch {
	case a.Is4() && qtype == dns.TypeA:
		return &dns.A{Hdr: header(name, qtype, ttl), A: a.AsSlice()}
	case a.Is6() && a.Zone() == "" && qtype == dns.TypeAAAA:
		return &dns.AAAA{Hdr: header(name, qtype, ttl), AAAA: a.AsSlice()}
	}
	return nil
}

// maxServices is the maximum number of SRV records in an answer. To find addresses of one
// family, at most as many backends are ranked.
const maxServices = 64

// routeQuery returns the query by which the router ranks backends for the client.
func (e *entry) routeQuery(q question, r ranker) route.Query {
	query := route.Query{App: e.app}
	if q.client.addr.IsValid() {
		query.Place = r.Place(q.client.addr)
	}
	if q.client.singleHost {
		query.Client = q.client.addr
	}
	return query
}

// rankedAddrRecords returns the addresses of the backends that the client should try, the best
// one first.
func (e *entry) rankedAddrRecords(q question, r ranker, now time.Time) (records []dns.RR) {
	query := e.routeQuery(q, r)
	ttl := e.age.ttl(now, func() uint64 { return r.Standing(e.app, e.region) })
	for limit := e.maxAddrs; ; limit = maxServices {
		ranked := r.Rank(query, e.region, limit)
		records = records[:0]
		seen := make(map[netip.Addr]bool, len(ranked))
		for _, b := range ranked {
			a := b.Backend.Addr.Addr()
			if b.Backend.At != "" {
				continue // only a POP can reach it
			}
			if rr := addressRecord(q.name, q.qtype, a, ttl); rr != nil && !seen[a] && len(records) < e.maxAddrs {
				seen[a] = true
				records = append(records, rr)
			}
		}
		// Addresses may be missing because backends share one or have the other family. Then
		// more backends are ranked.
		if len(records) == e.maxAddrs || len(ranked) < limit || limit == maxServices {
			return records
		}
	}
}

// Sizes of records in a packet, in bytes. Only the name at the start of a record is compressed.
const (
	srvBaseSize       = 12 + 6  // plus the name of the target
	maxAddrRecordSize = 12 + 16 // of an AAAA record
)

// serviceRecords returns SRV records for the backends of an app, and their addresses as
// additional records if all of them fit. If not all SRV records fit, it returns one too many,
// so that the response is marked as truncated.
func (x *index) serviceRecords(e *entry, q question, r ranker, now time.Time) (records, additional []dns.RR) {
	ttl := e.age.ttl(now, func() uint64 { return r.Standing(e.app, "") })
	minSize := srvBaseSize + wireLen("x."+wordBackends+"."+x.domain())
	ranked := r.Rank(e.routeQuery(q, r), "", min(maxServices, q.maxSize/minSize+1))
	weights, size := srvWeights(ranked), 0
	for i, b := range ranked {
		target := x.nameOf(b.Backend.ID, wordBackends)
		if target == "" || b.Backend.At != "" {
			continue // it has no name of its own, or only a POP can reach it
		}
		records = append(records, &dns.SRV{
			Hdr: header(q.name, dns.TypeSRV, ttl), Target: target,
			Priority: uint16(b.Tier), Weight: weights[i], Port: b.Backend.Addr.Port(),
		})
		if size += srvBaseSize + wireLen(target); size > q.maxSize {
			return records, nil
		}
		for _, qtype := range []uint16{dns.TypeA, dns.TypeAAAA} {
			if rr := addressRecord(target, qtype, b.Backend.Addr.Addr(), ttl); rr != nil {
				additional = append(additional, rr)
			}
		}
	}
	if size+len(additional)*maxAddrRecordSize > q.maxSize {
		additional = nil
	}
	return records, additional
}

// srvWeights returns the weights of the backends within their priority, in proportion to their
// headroom. The least is 1, because 0 means almost never (RFC 2782).
func srvWeights(ranked []route.Ranked) []uint16 {
	maxHeadroom := int64(0)
	for _, b := range ranked {
		maxHeadroom = max(maxHeadroom, b.Headroom)
	}
	weights := make([]uint16, len(ranked))
	for i, b := range ranked {
		w := b.Headroom
		if maxHeadroom > 0xffff {
			w = w * 0xffff / maxHeadroom
		}
		weights[i] = uint16(max(w, 1))
	}
	return weights
}
