package nameserver

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/miekg/dns"
)

const (
	maxForwards    = 256                     // at the same time; above this, clients get SERVFAIL
	serverTimeout  = 1500 * time.Millisecond // for the answer of one server
	forwardTimeout = 4 * time.Second         // for all servers together; shorter than clients wait
	avoidFor       = 10 * time.Second        // for this time a server that did not answer is asked last
	// hopsOption is an EDNS option for local use (RFC 6891). It counts the edgeproxy servers
	// that have forwarded a query. Without it, two servers that forward to each other would
	// never stop.
	hopsOption = 65313
	maxHops    = 2
)

// forwarder sends queries to other DNS servers.
type forwarder struct {
	servers []upstream
	slots   chan struct{}    // one is taken for each query in progress
	counts  [2]atomic.Uint64 // queries that were answered, and queries that failed
}

// upstream is a DNS server to which queries are forwarded.
type upstream struct {
	addr       netip.AddrPort
	avoidUntil *atomic.Int64 // Unix ns; until then the server is asked last
}

func newForwarder(servers []netip.AddrPort) *forwarder {
	f := &forwarder{slots: make(chan struct{}, maxForwards)}
	for _, a := range servers {
		f.servers = append(f.servers, upstream{a, new(atomic.Int64)})
	}
	return f
}

// acquire reserves a slot for a query. It returns false if all slots are taken. The caller must
// call release when the query has ended.
func (f *forwarder) acquire() bool {
	select {
	case f.slots <- struct{}{}:
		return true
	default:
		return false
	}
}

func (f *forwarder) release() { <-f.slots }

// resolve forwards a request and returns the packed response for the client. That is SERVFAIL
// if no server answers, or if the answer makes this server panic.
func (s *Server) resolve(ctx context.Context, req *request) (packet []byte, rcode int) {
	defer func() {
		if p := recover(); p != nil {
			s.reportPanic(p)
			packet, rcode = req.packServFail()
		}
	}()
	response, err := s.forwarder.query(ctx, req)
	if err != nil {
		return req.packServFail()
	}
	return req.packForwarded(response)
}

// packForwarded packs the response of another server for the client. It returns SERVFAIL if
// package miekg/dns can read the records but not write them.
func (r *request) packForwarded(response *dns.Msg) (packet []byte, rcode int) {
	m := r.adaptResponse(response)
	packet = pack(m, r.maxSize)
	if new(dns.Msg).Unpack(packet) != nil {
		return r.packServFail()
	}
	return packet, m.Rcode
}

// packServFail returns a packed SERVFAIL response.
func (r *request) packServFail() (packet []byte, rcode int) {
	m := r.newResponse(dns.RcodeServerFailure, 0)
	m.RecursionAvailable = true
	return pack(m, r.maxSize), m.Rcode
}

// query asks the servers one after the other until one answers.
func (f *forwarder) query(ctx context.Context, req *request) (*dns.Msg, error) {
	ctx, cancel := context.WithTimeout(ctx, forwardTimeout)
	defer cancel()
	response, err := f.queryServers(ctx, req)
	if err != nil {
		f.counts[1].Add(1)
		return nil, err
	}
	f.counts[0].Add(1)
	return response, nil
}

// adaptResponse changes the response of another server into one to this request.
func (r *request) adaptResponse(m *dns.Msg) *dns.Msg {
	m.Id, m.Question, m.Compress = r.msg.Id, r.msg.Question, true
	m.RecursionDesired, m.RecursionAvailable, m.Authoritative, m.Truncated = r.msg.RecursionDesired, true, false, false
	if m.Rcode > 15 { // an EDNS error about the query of this server, not the client's
		m.Rcode = dns.RcodeServerFailure
	}
	m.Extra = slices.DeleteFunc(m.Extra, func(rr dns.RR) bool { // these records are only between that server and this one
		return rr.Header().Rrtype == dns.TypeOPT || rr.Header().Rrtype == dns.TypeTSIG
	})
	r.addOPT(m, 0)
	return m
}

// queryServers returns the first good response. Servers that did not answer recently are asked
// last. If there is no good response, it returns the first one with SERVFAIL or REFUSED.
func (f *forwarder) queryServers(ctx context.Context, req *request) (m *dns.Msg, err error) {
	servers := slices.Clone(f.servers)
	now := time.Now().UnixNano()
	slices.SortStableFunc(servers, func(a, b upstream) int {
		avoidA, avoidB := a.avoidUntil.Load() > now, b.avoidUntil.Load() > now
		switch {
		case avoidA == avoidB:
			return 0
		case avoidB:
			return -1
		}
		return 1
	})
	var fallback *dns.Msg // the first response with SERVFAIL or REFUSED
	for _, s := range servers {
		if ctx.Err() != nil {
			break
		}
		m, err = queryServer(ctx, s.addr, req)
		if err != nil {
			if ctx.Err() == nil {
				s.avoidUntil.Store(time.Now().Add(avoidFor).UnixNano())
			}
			continue
		}
		if m.Rcode != dns.RcodeServerFailure && m.Rcode != dns.RcodeRefused {
			return m, nil
		}
		if fallback == nil {
			fallback = m
		}
	}
	if fallback != nil {
		return fallback, nil
	}
	if err == nil {
		err = ctx.Err()
	}
	return nil, err
}

// queryServer asks one server by UDP. It asks again without EDNS if the server does not support
// EDNS, and by TCP if the answer was truncated.
func queryServer(ctx context.Context, server netip.AddrPort, req *request) (*dns.Msg, error) {
	query := req.outgoingQuery(true)
	m, err := exchange(ctx, "udp", server, query)
	if err == nil && (m.Rcode == dns.RcodeFormatError || m.Rcode == dns.RcodeNotImplemented) {
		query = req.outgoingQuery(false)
		m, err = exchange(ctx, "udp", server, query)
	}
	if err == nil && m.Truncated {
		query.Id = dns.Id()
		m, err = exchange(ctx, "tcp", server, query)
	}
	return m, err
}

// outgoingQuery returns the query for other servers. It has a random id, so that answers cannot
// be spoofed easily, and no information about the client.
func (r *request) outgoingQuery(edns bool) *dns.Msg {
	m := new(dns.Msg)
	m.Id, m.Question = dns.Id(), r.msg.Question
	m.RecursionDesired, m.CheckingDisabled, m.AuthenticatedData = r.msg.RecursionDesired, r.msg.CheckingDisabled, r.msg.AuthenticatedData
	if edns {
		opt := &dns.OPT{Hdr: dns.RR_Header{Name: ".", Rrtype: dns.TypeOPT}}
		opt.SetUDPSize(maxUDPSize)
		opt.SetDo(r.opt != nil && r.opt.Do())
		opt.Option = []dns.EDNS0{&dns.EDNS0_LOCAL{Code: hopsOption, Data: []byte{byte(r.hops + 1)}}}
		m.Extra = []dns.RR{opt}
	}
	return m
}

var errWrongAnswer = errors.New("the DNS response does not match the query")

// exchange sends a query to a server and waits for the answer. Each query has its own source
// port, which the kernel chooses at random. Packets by UDP that do not answer the query may be
// spoofed, so they are ignored.
func exchange(ctx context.Context, network string, server netip.AddrPort, query *dns.Msg) (*dns.Msg, error) {
	packet, err := query.Pack()
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithTimeout(ctx, serverTimeout)
	defer cancel()
	conn, err := new(net.Dialer).DialContext(ctx, network, server.String())
	if err != nil {
		return nil, fmt.Errorf("cannot query the DNS server %s: %w", server, err)
	}
	defer conn.Close()
	stop := context.AfterFunc(ctx, func() { _ = conn.SetDeadline(time.Unix(1, 0)) })
	defer stop()
	udp := network == "udp"
	c := &dns.Conn{Conn: conn, UDPSize: 4 << 10}
	if _, err := c.Write(packet); err != nil {
		return nil, fmt.Errorf("cannot query the DNS server %s: %w", server, err)
	}
	for {
		body, err := c.ReadMsgHeader(nil)
		switch {
		case udp && errors.Is(err, dns.ErrShortRead):
			continue
		case err != nil:
			return nil, fmt.Errorf("cannot read the answer from the DNS server %s: %w", server, err)
		}
		m := new(dns.Msg)
		err = m.Unpack(body)
		if isAnswerTo(m, query) && (err == nil || m.Truncated) {
			return m, nil
		}
		if !udp {
			return nil, fmt.Errorf("cannot read the answer from the DNS server %s: %w", server, errWrongAnswer)
		}
	}
}

// isAnswerTo reports whether a message is an answer to the query.
func isAnswerTo(m, query *dns.Msg) bool {
	if m.Id != query.Id || !m.Response || m.Opcode != dns.OpcodeQuery {
		return false
	}
	if len(m.Question) == 0 { // as in some error responses
		return m.Rcode == dns.RcodeFormatError || m.Rcode == dns.RcodeNotImplemented || m.Rcode == dns.RcodeServerFailure || m.Rcode == dns.RcodeRefused
	}
	q, asked := m.Question[0], query.Question[0]
	return len(m.Question) == 1 && q.Qtype == asked.Qtype && q.Qclass == asked.Qclass && strings.EqualFold(q.Name, asked.Name)
}
