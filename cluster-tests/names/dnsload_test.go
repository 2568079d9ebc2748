package names

import (
	wire "encoding/binary"
	"errors"
	"fmt"
	"math"
	"net"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/cluster-tests/internal/harness"
	"github.com/edgeproxy/edgeproxy/internal/testkit/needs"
	"github.com/miekg/dns"
)

// dnsLoad sends queries to a DNS server and collects the results.
type dnsLoad struct {
	addr      string
	packets   [][]byte // queries, sent in turn
	mu        sync.Mutex
	latencies []time.Duration
	rcodes    map[int]int
	lost      atomic.Int64
	firstErr  error
}

func (l *dnsLoad) addResults(took []time.Duration, rcodes map[int]int, err error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.latencies = append(l.latencies, took...)
	for rcode, n := range rcodes {
		l.rcodes[rcode] += n
	}
	if l.firstErr == nil {
		l.firstErr = err
	}
}

// callAtRate calls do at a rate per second. After a delay it catches up.
func callAtRate(rate float64, lasts time.Duration, do func(i int)) {
	began := time.Now()
	for i := range int(math.Ceil(rate * lasts.Seconds())) {
		time.Sleep(time.Until(began.Add(time.Duration(float64(i) / rate * float64(time.Second)))))
		do(i)
	}
}

// sendByUDP sends queries from one socket without waiting for answers. Queries
// without an answer 2 s after the end are lost.
func (l *dnsLoad) sendByUDP(rate float64, lasts time.Duration) {
	conn, err := net.Dial("udp", l.addr)
	if err != nil {
		l.addResults(nil, nil, err)
		return
	}
	defer conn.Close()
	var sent [1 << 16]atomic.Int64 // unix ns by id; 0: answered
	asked := int(math.Ceil(rate * lasts.Seconds()))
	began := time.Now()
	var reading sync.WaitGroup
	took, rcodes := []time.Duration{}, map[int]int{}
	reading.Go(func() {
		buf := make([]byte, 4096)
		for len(took) < asked {
			n, err := conn.Read(buf)
			if err != nil {
				return
			}
			now := time.Now().UnixNano()
			if at := sent[wire.BigEndian.Uint16(buf)].Swap(0); n >= 12 && at != 0 {
				took = append(took, time.Duration(now-at))
				rcodes[int(buf[3]&15)]++
			}
		}
	})
	packet := make([]byte, 0, 512)
	callAtRate(rate, lasts, func(i int) {
		packet = append(packet[:0], l.packets[i%len(l.packets)]...)
		wire.BigEndian.PutUint16(packet, uint16(i))
		sent[uint16(i)].Store(time.Now().UnixNano())
		_, werr := conn.Write(packet)
		err = errors.Join(err, werr)
	})
	_ = conn.SetReadDeadline(began.Add(lasts + 2*time.Second))
	reading.Wait()
	l.lost.Add(int64(asked - len(took)))
	l.addResults(took, rcodes, err)
}

// sendByTCP sends each query on a new connection and waits for its answer.
func (l *dnsLoad) sendByTCP(rate float64, lasts time.Duration) {
	c := dns.Client{Net: "tcp", Timeout: 2 * time.Second}
	took, rcodes := []time.Duration{}, map[int]int{}
	var first error
	callAtRate(rate, lasts, func(i int) {
		m := new(dns.Msg)
		if err := m.Unpack(l.packets[i%len(l.packets)]); err != nil {
			first = err
		}
		m.Id = dns.Id()
		began := time.Now()
		in, _, err := c.Exchange(m, l.addr)
		if err != nil {
			first = errors.Join(first, err)
			l.lost.Add(1)
			return
		}
		took = append(took, time.Since(began))
		rcodes[in.Rcode]++
	})
	l.addResults(took, rcodes, first)
}

// dnsQuestions returns queries of every kind, as packets.
func dnsQuestions(t testing.TB) (packets [][]byte) {
	t.Helper()
	for app := range 3 {
		for _, q := range []struct {
			name  string
			qtype uint16
			edns  bool
		}{
			{"app-%d.internal.", dns.TypeA, false}, {"app-%d.internal.", dns.TypeAAAA, true}, {"nearest.app-%d.internal.", dns.TypeA, true},
			{"eu.app-%d.internal.", dns.TypeA, true}, {"_app-%d._tcp.internal.", dns.TypeSRV, true}, {"nobody-%d.internal.", dns.TypeA, true},
			{"app-%d-sa-7.backends.internal.", dns.TypeA, true}, {"%d.1.50.10.in-addr.arpa.", dns.TypePTR, true},
		} {
			m := new(dns.Msg).SetQuestion(fmt.Sprintf(q.name, app), q.qtype)
			if q.edns {
				m.SetEdns0(1232, true)
			}
			packet, err := m.Pack()
			if err != nil {
				t.Fatal(err)
			}
			packets = append(packets, packet)
		}
	}
	return packets
}

// TestDNSLoad: a POP answers 5,000 queries per second, 1 % of them by TCP, for
// ten seconds (a minute in the variants) or -minutes, while rows change. None is lost or gets SERVFAIL, and
// the POP answers 99 % within 5 ms of their arrival. The times that clients
// measure are only logged, because other programs on the machine delay them.
func TestDNSLoad(t *testing.T) {
	needs.Declare(t, needs.Machine, needs.Stopwatch)
	lasts := 10 * time.Second
	if needs.IsTimed(t) {
		lasts = time.Minute
	}
	if *harness.Minutes > 0 {
		lasts = time.Duration(*harness.Minutes * float64(time.Minute))
	}
	const sockets, rate = 8, 5000.0
	var rows []harness.Row
	for app := range 3 {
		for i, region := range []string{"sa", "us", "eu"} {
			for n := range 30 {
				rows = append(rows, rowAt(fmt.Sprintf("app-%d-%s-%d", app, region, n), fmt.Sprintf("app-%d", app), region, fmt.Sprintf("10.50.%d.%d:%d", 1+i, 1+n, 8000+app)))
			}
		}
	}
	p := harness.StartPOP(t, rows, harness.WithDNS, harness.NoHealthChecks, "EDGEPROXY_LOG_LEVEL=info")
	l := &dnsLoad{addr: p.DNS, packets: dnsQuestions(t), rcodes: map[int]int{}}
	var all sync.WaitGroup
	for range sockets {
		all.Go(func() { l.sendByUDP(0.99*rate/sockets, lasts) })
	}
	for range 2 {
		all.Go(func() { l.sendByTCP(0.01*rate/2, lasts) })
	}
	all.Go(func() {
		callAtRate(5, lasts, func(i int) {
			p.SQL(t, fmt.Sprintf("UPDATE backends SET weight=%d WHERE id='app-1-us-%d'", 1+i%9, i%30))
		})
	})
	all.Wait()
	t.Logf("%d queries in %s, %.0f/s, rcodes %v, %d lost: %s", len(l.latencies), lasts, float64(len(l.latencies))/lasts.Seconds(), l.rcodes, l.lost.Load(), harness.Quantiles(l.latencies))
	t.Logf("the POP took %.0f %% of a core; %.1f %% of its answers in 1 ms, from the packet on",
		100*p.Metric(t, "process_cpu_seconds_total")/lasts.Seconds(),
		100*p.Metric(t, "edgeproxy_dns_answer_seconds_bucket", `le="0.001"`)/p.Metric(t, "edgeproxy_dns_answer_seconds_count"))
	if l.firstErr != nil {
		t.Error(l.firstErr)
	}
	if n := l.lost.Load(); n > 0 {
		t.Errorf("%d queries were not answered", n)
	}
	for rcode, n := range l.rcodes {
		if rcode != dns.RcodeSuccess && rcode != dns.RcodeNameError {
			t.Errorf("%d answers are %s", n, dns.RcodeToString[rcode])
		}
	}
	if want := int(0.99 * rate * lasts.Seconds()); len(l.latencies) < want {
		t.Errorf("%d queries answered, want %d", len(l.latencies), want)
	}
	if quick := p.Metric(t, "edgeproxy_dns_answer_seconds_bucket", `le="0.005"`) / p.Metric(t, "edgeproxy_dns_answer_seconds_count"); quick < 0.99 {
		t.Errorf("%.2f %% of the answers took the POP up to 5 ms, want 99", 100*quick)
	}
}
