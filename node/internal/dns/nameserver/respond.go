package nameserver

import (
	"encoding/binary"
	"errors"
	"net"
	"net/netip"
	"runtime/debug"
	"slices"
	"time"

	"github.com/miekg/dns"
)

const (
	headerLen   = 12
	maxUDPSize  = 1232 // bytes of a response by UDP; longer ones may be fragmented (DNS flag day 2020)
	minUDPSize  = dns.MinMsgSize
	maxTCPSize  = dns.MaxMsgSize
	ednsVersion = 0 // the only version that exists
)

// request is a query from a client.
type request struct {
	msg       dns.Msg
	opt       *dns.OPT          // nil if the client does not use EDNS
	subnet    *dns.EDNS0_SUBNET // nil if the query has no Client Subnet option
	from      netip.Addr
	maxSize   int  // of the response, in bytes
	hops      int  // edgeproxy servers that have forwarded the query
	wantsNSID bool // whether the response must name the server (NSID, RFC 5001)
}

var errFormat = errors.New("the DNS query has invalid EDNS options")

// parseRequest parses a packet, which may hold anything. It returns a request, or the response
// to an invalid query, or neither if the packet must not be answered.
func parseRequest(packet []byte, from netip.Addr, udp bool) (req *request, response *dns.Msg) {
	if len(packet) < headerLen || packet[2]&0x80 != 0 {
		return nil, nil // responses are not answered: two servers would never stop
	}
	req = &request{from: from, maxSize: maxTCPSize}
	if udp {
		req.maxSize = minUDPSize
	}
	err := req.msg.Unpack(packet)
	if req.msg.Opcode != dns.OpcodeQuery {
		return nil, req.errorResponse(packet, dns.RcodeNotImplemented)
	}
	if err != nil || binary.BigEndian.Uint16(packet[4:]) != 1 || len(req.msg.Question) != 1 {
		return nil, req.errorResponse(packet, dns.RcodeFormatError)
	}
	if err := req.readOPT(udp); err != nil {
		return nil, req.errorResponse(packet, dns.RcodeFormatError)
	}
	if req.opt != nil && req.opt.Version() > ednsVersion {
		return nil, req.newResponse(dns.RcodeBadVers, 0)
	}
	switch q := req.msg.Question[0]; {
	case q.Qclass != dns.ClassINET,
		q.Qtype == dns.TypeNone, q.Qtype == dns.TypeOPT, q.Qtype >= 128 && q.Qtype < dns.TypeANY: // zone transfers and other meta types
		return nil, req.newResponse(dns.RcodeRefused, 0)
	}
	return req, nil
}

// errorResponse returns a response to a query that is invalid or not supported. It has the id
// of the packet, and the question if that could be read. If the query has an OPT record, the
// response has one too: without it, the response would say that this server does not support
// EDNS (RFC 6891, section 7).
func (r *request) errorResponse(packet []byte, rcode int) *dns.Msg {
	m := new(dns.Msg)
	m.Id = binary.BigEndian.Uint16(packet)
	m.Response = true
	m.Opcode = int(packet[2]>>3) & 15
	m.RecursionDesired = packet[2]&1 != 0
	m.Rcode = rcode
	if len(r.msg.Question) == 1 && r.msg.Opcode == dns.OpcodeQuery {
		m.Question = r.msg.Question
	}
	(&request{opt: r.msg.IsEdns0()}).addOPT(m, 0) // without options, which may be the invalid part
	return m
}

// readOPT reads the EDNS options (RFC 6891, 7871). It returns an error if they are not valid.
func (r *request) readOPT(udp bool) error {
	for _, rr := range r.msg.Extra {
		opt, is := rr.(*dns.OPT)
		if !is {
			continue
		}
		if r.opt != nil || opt.Hdr.Name != "." {
			return errFormat
		}
		r.opt = opt
	}
	if r.opt == nil {
		return nil
	}
	if udp {
		r.maxSize = min(max(int(r.opt.UDPSize()), minUDPSize), maxUDPSize)
	}
	for _, o := range r.opt.Option {
		switch o := o.(type) {
		case *dns.EDNS0_SUBNET:
			if r.subnet != nil || o.SourceScope != 0 || o.Family != 0 && !isMasked(o.Address, o.Family, o.SourceNetmask) {
				return errFormat
			}
			r.subnet = o
		case *dns.EDNS0_NSID:
			r.wantsNSID = true
		case *dns.EDNS0_LOCAL:
			if o.Code == hopsOption && len(o.Data) == 1 {
				r.hops = int(o.Data[0])
			}
		}
	}
	return nil
}

// isMasked reports whether all bits after the prefix are zero.
func isMasked(ip net.IP, family uint16, bits uint8) bool {
	a := subnetAddr(ip, family)
	p, err := a.Prefix(int(bits))
	return err == nil && p.Addr() == a
}

// subnetAddr returns the address of a Client Subnet option. It needs the family because net.IP
// does not distinguish IPv4 from IPv4-mapped IPv6 addresses.
func subnetAddr(ip net.IP, family uint16) netip.Addr {
	a, _ := netip.AddrFromSlice(ip)
	if family == 1 {
		return a.Unmap()
	}
	return a
}

// client returns the client that the answer is for. That is the network in the Client Subnet
// option, if there is one.
func (r *request) client() client {
	if r.subnet == nil {
		return client{addr: r.from, singleHost: true}
	}
	if r.subnet.SourceNetmask == 0 {
		return client{} // the client does not want to be identified
	}
	a := subnetAddr(r.subnet.Address, r.subnet.Family)
	singleHost := a.Is4() && r.subnet.SourceNetmask == 32 || a.Is6() && !a.Is4In6() && r.subnet.SourceNetmask >= 64
	return client{addr: a.Unmap(), singleHost: singleHost}
}

// newResponse returns a response with the question of the request and no records. It is for all
// clients whose addresses share the first bits with the subnet of the request.
func (r *request) newResponse(rcode int, bits uint8) *dns.Msg {
	m := new(dns.Msg)
	m.Id, m.Response, m.Rcode = r.msg.Id, true, rcode
	m.RecursionDesired, m.CheckingDisabled = r.msg.RecursionDesired, r.msg.CheckingDisabled
	m.Question = r.msg.Question
	m.Compress = true
	r.addOPT(m, bits)
	return m
}

// newTruncated returns a response without records that makes the client ask again by TCP.
func (r *request) newTruncated() *dns.Msg {
	m := r.newResponse(dns.RcodeSuccess, 0)
	m.Authoritative, m.Truncated = true, true
	return m
}

// addOPT adds an OPT record to a response if the client uses EDNS.
func (r *request) addOPT(m *dns.Msg, scope uint8) {
	if r.opt == nil {
		return
	}
	opt := &dns.OPT{Hdr: dns.RR_Header{Name: ".", Rrtype: dns.TypeOPT}}
	opt.SetUDPSize(maxUDPSize)
	opt.SetDo(r.opt.Do()) // RFC 3225; answers are never signed
	if r.subnet != nil {
		opt.Option = []dns.EDNS0{&dns.EDNS0_SUBNET{
			Code: dns.EDNS0SUBNET, Family: r.subnet.Family, Address: r.subnet.Address,
			SourceNetmask: r.subnet.SourceNetmask, SourceScope: scope,
		}}
	}
	m.Extra = append(m.Extra, opt)
}

// pack packs a message into at most maxSize bytes. If the message is too long, pack first
// removes the additional records, which only save clients a query. If that is not enough, it
// removes other records and sets the TC bit.
func pack(m *dns.Msg, maxSize int) []byte {
	packet, err := m.Pack()
	if err == nil && len(packet) > maxSize && len(m.Extra) > 0 {
		m.Extra = slices.DeleteFunc(m.Extra, func(rr dns.RR) bool { return rr.Header().Rrtype != dns.TypeOPT })
		packet, err = m.Pack()
	}
	if err == nil && len(packet) > maxSize || errors.Is(err, dns.ErrBuf) {
		m.Truncate(maxSize)
		m.Compress = true
		packet, err = m.Pack()
	}
	if err != nil || len(packet) > maxSize {
		m.Answer, m.Ns, m.Extra = nil, nil, nil
		m.Rcode = dns.RcodeServerFailure
		packet, _ = m.Pack() // cannot fail, because the question came from a packet
	}
	return packet
}

// reply is the result of a packet: a response to send, or a request to forward, or neither.
type reply struct {
	packet  []byte
	rcode   int
	forward *request
}

// respondSafely calls respond, and drops the query if that panics. A library parses the
// packets, and without this a bug in it would also end the proxy's connections.
func (s *Server) respondSafely(packet []byte, from netip.Addr, udp bool, now time.Time) (r reply) {
	defer func() {
		if p := recover(); p != nil {
			s.reportPanic(p)
			r = reply{}
		}
	}()
	return s.respond(packet, from, udp, now)
}

const panicLogInterval = 10 * time.Second // between two log entries

// reportPanic counts a panic, and logs it if the last one was logged some time ago.
func (s *Server) reportPanic(p any) {
	s.metrics.panics.Add(1)
	if entry := s.panicLog.Error(); entry.Enabled() {
		entry.Interface("err", p).Bytes("stack", debug.Stack()).Msg("panic while answering a DNS query")
	}
}

// respond computes the reply to a packet.
func (s *Server) respond(packet []byte, from netip.Addr, udp bool, now time.Time) reply {
	from = from.Unmap()
	req, m := parseRequest(packet, from, udp)
	if m != nil {
		return reply{packet: pack(m, minUDPSize), rcode: m.Rcode}
	}
	if req == nil {
		return reply{}
	}
	q := req.msg.Question[0]
	internal := s.isInternal(from)
	mayForward := s.forwarder != nil && internal
	if zone := s.publicZoneOf(dns.CanonicalName(q.Name)); zone != "" {
		return s.respondPublic(req, zone, udp && !internal, now)
	}
	z := s.zoneOf(dns.CanonicalName(q.Name))
	if !internal && !s.mayQueryInternal(from) {
		z = nil
	}
	switch {
	case z == nil && mayForward && req.hops < maxHops:
		return reply{forward: req}
	case z == nil:
		m = req.newResponse(dns.RcodeRefused, 0)
	case udp && !internal && s.limiter.countAndCheck(from, now, maxAnswersPerSecond):
		m = req.newTruncated()
		s.metrics.limited.Add(1)
	default:
		asker := req.client()
		if !internal && s.ignoresSubnet(req) {
			asker.addr = from
		}
		if req.subnet != nil && !internal {
			asker.singleHost = false // external resolvers must not learn which backend a client is bound to
		}
		a := s.currentIndex(now).answer(question{q.Name, q.Qtype, asker, req.maxSize}, z, s.mesh, now)
		bits := uint8(0)
		if a.perClient && req.subnet != nil {
			bits = req.subnet.SourceNetmask
		}
		m = req.newResponse(a.rcode, bits)
		m.Authoritative = true
		m.Answer, m.Ns, m.Extra = a.records, a.authority, append(a.additional, m.Extra...)
	}
	m.RecursionAvailable = mayForward
	return reply{packet: pack(m, req.maxSize), rcode: m.Rcode}
}

// isInternal reports whether a client is in the overlay or in a private network. Other names
// are forwarded only for internal clients, so that the server is not an open resolver. Address
// translation can make an external client look internal (docs/reference/dns.md).
func (s *Server) isInternal(from netip.Addr) bool {
	return from.IsLoopback() || from.IsPrivate() || from.IsLinkLocalUnicast() ||
		slices.ContainsFunc(s.overlay, func(p netip.Prefix) bool { return p.Contains(from) })
}
