package hostnames

import (
	"context"
	"errors"
	"net"
	"net/netip"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/miekg/dns"
	"github.com/rs/zerolog"
)

const name = "db.example."

// zone is a DNS server that answers every question with its records, and fails if they are nil.
type zone struct{ records atomic.Pointer[[]string] }

func (z *zone) ServeDNS(w dns.ResponseWriter, q *dns.Msg) {
	reply := new(dns.Msg).SetReply(q)
	reply.RecursionAvailable = true
	records := *z.records.Load()
	if records == nil {
		reply.Rcode = dns.RcodeServerFailure
	}
	for _, text := range records {
		if rr, _ := dns.NewRR(text); rr.Header().Rrtype == q.Question[0].Qtype || rr.Header().Rrtype == dns.TypeCNAME {
			reply.Answer = append(reply.Answer, rr)
		}
	}
	_ = w.WriteMsg(reply)
}

func newResolver(t *testing.T, z *zone) *Resolver {
	conn, err := net.ListenPacket("udp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { conn.Close() })
	go dns.ActivateAndServe(nil, conn, z)
	return New(Config{
		File: filepath.Join(t.TempDir(), "hosts"),
		Dial: func(_ context.Context, network, _ string) (net.Conn, error) {
			if network != "udp" {
				return nil, errors.New("only UDP")
			}
			return net.Dial(network, conn.LocalAddr().String())
		},
		Refusal: func(a netip.Addr) string { return map[string]string{"127.0.0.66": "not that one"}[a.String()] },
	}, zerolog.Nop())
}

func snapshotWith(host string) *mesh.Snapshot {
	return mesh.NewSnapshot(mesh.POP{Node: "sa"}, mesh.Rows{Backends: [][]any{{"db", "db", "sa", host, int64(5432), nil, nil, nil, nil, nil}}}, nil)
}

func TestAnswersInTurn(t *testing.T) {
	var z zone
	r := newResolver(t, &z)
	for _, step := range []struct {
		records     []string
		addr, fault string
		next        time.Duration
	}{
		{[]string{}, "", "no such host", retryInterval},
		{[]string{name + " 30 A 127.0.0.5", name + " 30 A 127.0.0.4", name + " 9 AAAA ::1"}, "127.0.0.4:5432", "", 30 * time.Second},
		{[]string{name + " 0 A 127.0.0.3", name + " 0 A 127.0.0.4"}, "127.0.0.4:5432", "", minTTL},
		{[]string{name + " 5 CNAME other.example.", "other.example. 300 A 127.0.0.7"}, "127.0.0.7:5432", "", 5 * time.Second},
		{nil, "127.0.0.7:5432", "still using 127.0.0.7: DNS lookup failed", retryInterval},
		{[]string{}, "127.0.0.7:5432", "still using 127.0.0.7: no such host", retryInterval},
		{[]string{name + " 30 A 127.0.0.66"}, "", "not that one", retryInterval},
		{[]string{name + " 30 A 127.0.0.66", name + " 30 A 127.0.0.67"}, "127.0.0.67:5432", "", 30 * time.Second},
		{[]string{name + " 999999 AAAA ::1"}, "[::1]:5432", "", maxTTL},
	} {
		z.records.Store(&step.records)
		next := r.refresh(t.Context(), name)
		addr, fault := "", ""
		if b, ok := r.Apply(snapshotWith(name), &mesh.Snapshot{}).Backend("db"); ok {
			addr = b.Addr.String()
		}
		for _, f := range r.Faults() {
			fault = f.Error
		}
		if addr != step.addr || next != step.next || !strings.Contains(fault, step.fault) || step.fault == "" && fault != "" {
			t.Errorf("%+v: got %q, next in %s, fault %q", step, addr, next, fault)
		}
	}
}

func TestBackendKeepsItsAddressUntilTheFirstAnswer(t *testing.T) {
	var z zone
	z.records.Store(&[]string{})
	r, inUse := newResolver(t, &z), snapshotWith("127.0.0.9")
	if b, ok := r.Apply(snapshotWith(name), inUse).Backend("db"); !ok || b.Addr.String() != "127.0.0.9:5432" {
		t.Errorf("before the lookup: %+v", b)
	}
	r.refresh(t.Context(), name)
	if b, ok := r.Apply(snapshotWith(name), inUse).Backend("db"); ok {
		t.Errorf("after the lookup has failed: %+v", b)
	}
}
