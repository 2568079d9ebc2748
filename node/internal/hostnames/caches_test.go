package hostnames

import (
	"context"
	"fmt"
	"net"
	"net/netip"
	"testing"
	"testing/synctest"

	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/miekg/dns"
	"github.com/rs/zerolog"
)

// pipeWriter lets a zone answer through a pipe, which works in virtual time.
type pipeWriter struct {
	dns.ResponseWriter
	conn *dns.Conn
}

func (w pipeWriter) WriteMsg(m *dns.Msg) error { return w.conn.WriteMsg(m) }

func (z *zone) dialPipe(context.Context, string, string) (net.Conn, error) {
	client, server := net.Pipe()
	go func() {
		defer server.Close()
		conn := &dns.Conn{Conn: server}
		if q, err := conn.ReadMsg(); err == nil {
			z.ServeDNS(pipeWriter{conn: conn}, q)
		}
	}()
	return client, nil
}

// lookUpOutsideBubble lets package net make its global channels, which must not belong to a bubble.
func lookUpOutsideBubble(t *testing.T) {
	var z zone
	z.records.Store(&[]string{name + " A 127.0.0.5"})
	newResolver(t, &z).Resolve(t.Context(), name)
}

func TestLookupIsRepeatedForAMissingReplicaWithSessions(t *testing.T) {
	const onlyNew, both = "[127.0.0.5]", "[127.0.0.4 127.0.0.5]"
	fresh, stale := []string{name + " A 127.0.0.5"}, []string{name + " A 127.0.0.4"}
	own := mesh.Service{App: "db", HTTP: mesh.HTTP1, AffinityCookie: true}
	other := mesh.Service{App: "shop", HTTP: mesh.HTTP1, AffinityCookie: true}
	sender := other
	sender.SendTo = mesh.Shares{{App: "db", Parts: mesh.AllParts}}
	lookUpOutsideBubble(t)
	for what, c := range map[string]struct {
		service         mesh.Service
		records         []string
		known, reported string
		inDoubt         bool
		want            string
		lookups         int32
	}{
		"in one cache":           {own, fresh, "127.0.0.4", "", false, both, 4},
		"in no cache":            {own, fresh, "127.0.0.3", "", false, both, 1 + maxRepeats},
		"denied by one cache":    {own, []string{}, "127.0.0.4", "", true, "[127.0.0.4]", 4},
		"known to another POP":   {own, fresh, "127.0.0.5", "db@127.0.0.4", true, both, 4},
		"other POP, no doubt":    {own, fresh, "127.0.0.5", "db@127.0.0.4", false, onlyNew, 1},
		"none is missing":        {own, fresh, "127.0.0.5", "shop@127.0.0.4", true, onlyNew, 1},
		"cookie of another app":  {other, fresh, "127.0.0.4", "", true, onlyNew, 1},
		"affinity key":           {mesh.Service{App: "db", AffinityKey: "address"}, fresh, "127.0.0.4", "", false, both, 4},
		"cookie of a blue-green": {sender, fresh, "127.0.0.4", "", false, both, 4},
	} {
		synctest.Test(t, func(t *testing.T) {
			var z zone
			z.records.Store(&c.records)
			z.stale.Store(&stale)
			r := New(Config{
				Dial:     z.dialPipe,
				Refusal:  func(netip.Addr) string { return "" },
				Reported: func() []string { return []string{c.reported} },
			}, zerolog.Nop())
			r.answers[name] = answerWith(c.known)
			r.Apply(&mesh.Snapshot{Backends: mesh.NewBackends(spreadRow("db")), Services: []mesh.Service{c.service}}, &mesh.Snapshot{})
			r.refresh(t.Context(), name, c.inDoubt, func() {})
			if a := r.answer(name); fmt.Sprint(a.addrs) != c.want || a.failure != "" || z.lookups.Load() != c.lookups {
				t.Errorf("%s: got %+v by %d lookups, want %s by %d", what, a, z.lookups.Load(), c.want, c.lookups)
			}
		})
	}
}
