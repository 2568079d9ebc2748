package nameserver

import (
	"context"
	"net"
	"net/netip"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/internal/testkit"
	"github.com/edgeproxy/edgeproxy/internal/testkit/needs"
	"github.com/miekg/dns"
)

// panickingRecord is a record that can be unpacked, but panics when it is packed again.
type panickingRecord struct{ unpacked bool }

func (r *panickingRecord) String() string              { return "" }
func (r *panickingRecord) Parse([]string) error        { return nil }
func (r *panickingRecord) Copy(dns.PrivateRdata) error { return nil }
func (r *panickingRecord) Len() int                    { return 1 }
func (r *panickingRecord) Unpack([]byte) (int, error) {
	r.unpacked = true
	return 1, nil
}

func (r *panickingRecord) Pack([]byte) (int, error) {
	if r.unpacked {
		panic("packed a panickingRecord")
	}
	return 1, nil
}

// TestPanicInForwardedAnswer checks that the client gets SERVFAIL if another server's answer makes
// this one panic.
func TestPanicInForwardedAnswer(t *testing.T) {
	const private = 0xff00
	dns.PrivateHandle("BRITTLE", private, func() dns.PrivateRdata { return &panickingRecord{} })
	t.Cleanup(func() { dns.PrivateHandleRemove(private) }) // after all servers have stopped
	s := newServer(t, exampleMesh(), startResolver(t, func(q *dns.Msg, _ bool) *dns.Msg {
		m := new(dns.Msg).SetReply(q)
		m.Answer = []dns.RR{&dns.PrivateRR{Hdr: header(q.Question[0].Name, private, 60), Data: &panickingRecord{}}}
		return m
	}))
	udp, tcp := startServer(t, s, "127.0.0.1")
	for network, addr := range map[string]string{"udp": udp, "tcp": tcp} {
		if m := mustExchange(t, network, addr, newQuery("example.com", private)); m.Rcode != dns.RcodeServerFailure {
			t.Errorf("%s: %v", network, m)
		}
	}
	if n := s.Stats().Fell; n != 2 {
		t.Errorf("%d counted, want 2", n)
	}
}

// startResolver starts another DNS server. answer returns its responses; nil means that it does
// not respond.
func startResolver(t *testing.T, answer func(q *dns.Msg, tcp bool) *dns.Msg) netip.AddrPort {
	t.Helper()
	ln, conn := testkit.ListenTCPAndUDP(t)
	var running sync.WaitGroup
	for tcp, srv := range map[bool]*dns.Server{true: {Listener: ln}, false: {PacketConn: conn}} {
		srv.Handler = dns.HandlerFunc(func(w dns.ResponseWriter, q *dns.Msg) {
			if m := answer(q, tcp); m != nil {
				_ = w.WriteMsg(m)
			}
		})
		started := make(chan struct{})
		srv.NotifyStartedFunc = func() { close(started) }
		running.Go(func() { _ = srv.ActivateAndServe() })
		<-started
		defer t.Cleanup(func() { _ = srv.Shutdown() })
	}
	t.Cleanup(running.Wait) // after the shutdowns, which are registered later
	return netip.MustParseAddrPort(ln.Addr().String())
}

func answerWithIP(q *dns.Msg, ip string) *dns.Msg {
	m := new(dns.Msg).SetReply(q)
	m.Answer = []dns.RR{&dns.A{Hdr: header(q.Question[0].Name, dns.TypeA, 60), A: net.ParseIP(ip)}}
	return m
}

// TestForward checks that other names are answered by the first server that gives an answer,
// that truncated answers are fetched by TCP, and that the response looks as if the client had
// asked that server itself.
func TestForward(t *testing.T) {
	var asked atomic.Pointer[dns.Msg]
	working := startResolver(t, func(q *dns.Msg, tcp bool) *dns.Msg {
		asked.Store(q.Copy())
		m := answerWithIP(q, "192.0.2.80")
		if strings.HasPrefix(q.Question[0].Name, "large") {
			m.Answer[0].(*dns.A).A = net.ParseIP("192.0.2.81")
			if m.Truncated = !tcp; !tcp {
				m.Answer = nil
			}
		}
		m.SetEdns0(1232, false)
		return m
	})
	failing := startResolver(t, func(q *dns.Msg, _ bool) *dns.Msg { return new(dns.Msg).SetRcode(q, dns.RcodeServerFailure) })
	spoofing := startResolver(t, func(q *dns.Msg, _ bool) *dns.Msg {
		m := answerWithIP(q, "192.0.2.66")
		m.Id++ // like a spoofed answer from a host that has not seen the query
		return m
	})
	for name, servers := range map[string][]netip.AddrPort{"the first server answers": {working}, "the first server fails": {failing, working}, "the first server's answers are spoofed": {spoofing, working}} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := newServer(t, exampleMesh(), servers...)
			udp, tcp := startServer(t, s, "127.0.0.1")
			failed := uint64(0)
			exchangeWithRetry := func(t testing.TB, network, addr string, q *dns.Msg) (m *dns.Msg) {
				for range 5 { // on a busy machine, a server may take longer than serverTimeout
					if m = mustExchange(t, network, addr, q); m.Rcode != dns.RcodeServerFailure {
						break
					}
					failed++
				}
				return m
			}
			for network, addr := range map[string]string{"udp": udp, "tcp": tcp} {
				q := newQuery("WwW.example.com", dns.TypeA, withEDNS(1232, subnetOption("200.160.2.0/24")))
				m := exchangeWithRetry(t, network, addr, q)
				if len(m.Answer) != 1 || m.Answer[0].(*dns.A).A.String() != "192.0.2.80" || !m.RecursionAvailable || m.Authoritative || m.Question[0] != q.Question[0] {
					t.Errorf("%s: %v", network, m)
				}
			}
			if m := exchangeWithRetry(t, "udp", udp, newQuery("large.example.com", dns.TypeA)); len(m.Answer) != 1 || m.Answer[0].(*dns.A).A.String() != "192.0.2.81" || m.Truncated || m.IsEdns0() != nil {
				t.Errorf("large: %v", m)
			}
			if st := s.Stats(); st.Forwarded != [2]uint64{3, failed} {
				t.Errorf("counted %v", st.Forwarded)
			}
		})
	}
	t.Cleanup(func() {
		for _, o := range asked.Load().IsEdns0().Option {
			if _, is := o.(*dns.EDNS0_SUBNET); is {
				t.Error("the client's network was sent to another server")
			}
		}
	})
}

// TestForwardFails checks that the client gets SERVFAIL in time if no server answers, and that
// names of the mesh are answered meanwhile.
func TestForwardFails(t *testing.T) {
	needs.Slow(t)
	silent := startResolver(t, func(*dns.Msg, bool) *dns.Msg { return nil })
	s := newServer(t, exampleMesh(), silent)
	udp, _ := startServer(t, s, "127.0.0.1")
	began := time.Now()
	done := make(chan *dns.Msg)
	go func() { done <- mustExchange(t, "udp", udp, newQuery("example.com", dns.TypeA)) }()
	mustExchange(t, "udp", udp, newQuery("shop.internal", dns.TypeA))
	if m := <-done; m.Rcode != dns.RcodeServerFailure {
		t.Errorf("got %v", m)
	}
	if took := time.Since(began); took < serverTimeout {
		t.Errorf("SERVFAIL after %s", took)
	}
}

// TestForwardClients checks that queries are forwarded only for internal clients, and not by too
// many servers in a row.
func TestForwardClients(t *testing.T) {
	s := newServer(t, exampleMesh(), netip.MustParseAddrPort("192.0.2.53:53"))
	for from, want := range map[string]bool{
		"127.0.0.1": true, "10.1.2.3": true, "192.168.1.1": true, "fd50:ed9e::9": true, "fe80::1": true, "::ffff:10.0.0.1": true, "169.254.1.1": true,
		"203.0.113.5": false, "8.8.8.8": false, "2001:db8::1": false, "::ffff:8.8.8.8": false, "100.64.0.1": false,
	} {
		packet, _ := newQuery("example.com", dns.TypeA).Pack()
		r := s.respond(packet, netip.MustParseAddr(from), true, noon)
		if (r.forward != nil) != want {
			t.Errorf("%s: forwarded %v, want %v", from, r.forward != nil, want)
		}
		if m, _ := unpackAnswer(t, r.packet); !want && (m.Rcode != dns.RcodeRefused || m.RecursionAvailable) {
			t.Errorf("%s: %v", from, m)
		}
	}
	hops := func(n byte) func(*dns.Msg) {
		return withEDNS(1232, &dns.EDNS0_LOCAL{Code: hopsOption, Data: []byte{n}})
	}
	for n, want := range map[byte]bool{0: true, 1: true, 2: false, 255: false} {
		packet, _ := newQuery("example.com", dns.TypeA, hops(n)).Pack()
		if r := s.respond(packet, netip.MustParseAddr("127.0.0.1"), true, noon); (r.forward != nil) != want {
			t.Errorf("after %d servers: forwarded %v, want %v", n, r.forward != nil, want)
		}
	}
}

// TestForwardLoop checks that a query soon ends if a server forwards to itself.
func TestForwardLoop(t *testing.T) {
	ln, conn := testkit.ListenTCPAndUDP(t)
	s := newServer(t, exampleMesh(), netip.MustParseAddrPort(ln.Addr().String()))
	ctx, cancel := context.WithCancel(t.Context())
	ended := make(chan error, 1)
	go func() { ended <- s.Serve(ctx, []net.PacketConn{conn}, ln) }()
	m := mustExchange(t, "udp", ln.Addr().String(), newQuery("example.com", dns.TypeA))
	if m.Rcode != dns.RcodeRefused {
		t.Errorf("got %v", m)
	}
	cancel()
	if err := <-ended; err != nil {
		t.Error(err)
	}
	sum := uint64(0)
	for _, c := range s.Stats().Answers {
		sum += c.N
	}
	if sum != maxHops+1 {
		t.Errorf("%d answers, want %d", sum, maxHops+1)
	}
}

// FuzzForwarded checks that the client gets a response to its own query, whatever another
// server responds.
func FuzzForwarded(f *testing.F) {
	q := newQuery("example.com", dns.TypeA, withEDNS(1232))
	q.Id = 1 // the same in all processes of the fuzzer
	packet, _ := q.Pack()
	good, _ := answerWithIP(q, "192.0.2.1").Pack()
	f.Add(good)
	f.Add(good[:20])
	req, _ := parseRequest(packet, netip.MustParseAddr("127.0.0.1"), true)
	f.Fuzz(func(t *testing.T, body []byte) {
		m := new(dns.Msg)
		if m.Unpack(body) != nil || !isAnswerTo(m, &req.msg) {
			return
		}
		packet, _ := req.packForwarded(m)
		out, n := unpackAnswer(t, packet)
		if out.Id != q.Id || !out.Response || out.Question[0] != q.Question[0] || n > maxUDPSize {
			t.Fatalf("%d bytes: %v", n, out)
		}
	})
}
