package proxy

import (
	"bytes"
	"context"
	"errors"
	"io"
	"net"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/mesh/meshtest"
	"github.com/edgeproxy/edgeproxy/proxy/dialer"
)

// scriptedPOP takes early data. It answers a request only when it has all the early data that it
// expects. The backend "refuses" then refuses, "silent" gives no answer, and any other is an echo.
type scriptedPOP struct {
	linkTo
	t           *testing.T
	first, more string
}

type noAnswer struct{ error }

func (noAnswer) MaybeDelivered() {}

func (p scriptedPOP) DialEarly(ctx context.Context, pop, backend string, early dialer.Early) (net.Conn, error) {
	first, more := early.First, early.More
	got := make([]byte, len(p.more))
	if more != nil {
		waiting, answer := context.WithCancel(ctx)
		r, w := io.Pipe()
		go func() { more(waiting, w); w.Close() }()
		_, _ = io.ReadFull(r, got)
		answer()
		rest, _ := io.ReadAll(r)
		got = append(got, rest...)
	}
	if string(first) != p.first || string(got) != p.more || (more != nil) != (p.more != "") {
		p.t.Errorf("%s was sent %q to repeat and %q once", backend, first, got)
	}
	switch strings.TrimPrefix(backend, dialer.SlotPrefix) {
	case "refuses":
		return nil, errors.New("refused")
	case "silent":
		if more != nil {
			return nil, noAnswer{context.DeadlineExceeded}
		}
		return nil, context.DeadlineExceeded
	}
	c, err := p.Dial(ctx, pop, backend)
	if err == nil {
		_, err = c.Write(append(bytes.Clone(first), got...))
	}
	return c, err
}

// helloInTwoRecords returns a ClientHello without a server name.
func helloInTwoRecords() string {
	body := "\x03\x03" + strings.Repeat("r", 32) + "\x00" + "\x00\x02\x13\x01" + "\x01\x00" + "\x00\x00"
	message := "\x01\x00\x00" + string(rune(len(body))) + body
	record := func(s string) string { return "\x16\x03\x01\x00" + string(rune(len(s))) + s }
	return record(message[:2]) + record(message[2:])
}

// TestEarlyData checks which of a client's first bytes are sent early, and that the second backend gets
// each of them once, or none if the first backend may have them.
func TestEarlyData(t *testing.T) {
	hello := helloInTwoRecords()
	const zeroRTT = "\x17\x03\x03\x00\x04POST"
	passthrough := mesh.Service{Mode: mesh.TLSPassthrough, SNI: []string{"*"}}
	both := mesh.Service{Mode: mesh.TLSPassthrough, SNI: []string{"*"}, EarlyData: true}
	early := mesh.Service{Mode: mesh.TCP, EarlyData: true}
	for name, test := range map[string]struct {
		service           mesh.Service
		backend           string
		sent, first, more string
		reset             bool
	}{
		"refused":                 {early, "refuses", "POST", "", "POST", false},
		"no answer":               {early, "silent", "POST", "", "POST", true},
		"more than the limit":     {early, "refuses", strings.Repeat("x", 3*maxEarlyData), "", strings.Repeat("x", maxEarlyData), false},
		"only the ClientHello":    {passthrough, "silent", hello + zeroRTT, hello, "", false},
		"ClientHello, and option": {both, "refuses", hello + zeroRTT, hello, zeroRTT, false},
	} {
		for _, impl := range implementations {
			t.Run(name+"/"+impl.name, func(t *testing.T) {
				b := newBackend(t, echo)
				targets := []target{{id: test.backend, addr: b.addr}, {id: "next", addr: b.addr, rank: 1}}
				pop := scriptedPOP{linkTo{b.addr}, t, test.first, test.more}
				r := start(t, impl.make, setup{Links: pop, targets: targets, port: NewPort()})
				r.relayUnderTest.(counting).Set(r.port, test.service)
				snap := snapshot(t, targets)
				meshtest.EditBackends(&snap.Backends, func(all []mesh.Backend) {
					for i := range all {
						all[i].At, all[i].Through = "other", "other"
					}
				})
				r.router.Update(snap, time.Now())
				c, err := net.Dial("tcp", r.addr.String())
				if err != nil {
					t.Fatal(err)
				}
				defer c.Close()
				_ = c.SetDeadline(time.Now().Add(patience))
				_, _ = io.WriteString(c, test.sent)
				_ = c.(*net.TCPConn).CloseWrite()
				got, err := io.ReadAll(c)
				if test.reset != errors.Is(err, syscall.ECONNRESET) || !test.reset && string(got) != test.sent {
					t.Errorf("%d of %d bytes came back, %v", len(got), len(test.sent), err)
				}
			})
		}
	}
}
