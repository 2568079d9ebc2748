//go:build linux

package main

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"net/http"
	"sync"
	"time"

	"github.com/edgeproxy/edgeproxy/bench/internal/hosts"
)

const (
	clientsPerSecond = 18
	clientTimeout    = 10 * time.Second
)

type kind int

const (
	get  kind = iota
	post      // also to the HTTP service
	tcp       // a POST on a connection to the TCP service
)

// client is one entry of a trace.
type client struct {
	id      string
	at      time.Duration // since the start of the trace
	kind    kind
	visitor net.IP
}

// newTrace returns clients at nearly even intervals. Each second three new visitors come, and stay for 8 s.
// If visitors stay, the same twelve come all the time.
func newTrace(seed int, window time.Duration, visitorsStay bool) (trace []client) {
	random := rand.New(rand.NewPCG(uint64(seed), 0))
	for n := range int(window.Seconds() * clientsPerSecond) {
		at := time.Duration((float64(n) + random.Float64()) / clientsPerSecond * float64(time.Second))
		visitor := int(3*at.Seconds()) + random.IntN(24)
		if visitorsStay {
			visitor = random.IntN(12)
		}
		trace = append(trace, client{fmt.Sprint(seed, "-", n), at, kind(n % 3), net.IPv4(127, byte(seed), 0, byte(1+visitor))})
	}
	return trace
}

// outcome is what happened to one client.
type outcome struct {
	client
	took, lag time.Duration // lag is the time by which it was sent too late
	backend   string
	err       error
}

// play sends each client at its time, with the faults of the site's row. It returns when all have ended.
func (s *site) play(ctx context.Context, trace []client, window time.Duration) []outcome {
	outcomes, start := make([]outcome, len(trace)), time.Now()
	played, endFaults := context.WithCancel(ctx)
	var faults, sending sync.WaitGroup
	faults.Go(func() { s.playFaults(played, start, window) })
	for i, c := range trace {
		hosts.Sleep(ctx, c.at-time.Since(start))
		sending.Go(func() {
			lag := time.Since(start) - c.at
			outcomes[i] = s.send(ctx, c)
			outcomes[i].lag = lag
		})
	}
	sending.Wait()
	endFaults()
	faults.Wait()
	return outcomes
}

func (s *site) playFaults(ctx context.Context, start time.Time, window time.Duration) {
	for n := range s.row.times {
		hosts.Sleep(ctx, time.Until(start.Add(min(faultsFrom, window/2)+time.Duration(n)*4*time.Second)))
		end := s.row.begin(s)
		if s.row.length > 0 {
			hosts.Sleep(ctx, s.row.length)
		} else {
			<-ctx.Done()
		}
		end()
	}
}

// send makes the request on a new connection, so that the client never repeats it.
func (s *site) send(ctx context.Context, c client) outcome {
	o, began := outcome{client: c}, time.Now()
	o.backend, o.err = s.ask(ctx, c)
	o.took = time.Since(began)
	return o
}

func (s *site) ask(ctx context.Context, c client) (backend string, err error) {
	port, method := httpPort, http.MethodPost
	if c.kind == tcp {
		port = tcpPort
	} else if c.kind == get {
		method = http.MethodGet
	}
	var conn net.Conn
	dialer := net.Dialer{LocalAddr: &net.TCPAddr{IP: c.visitor}}
	if err := s.hosts[0].Do(func() error { conn, err = dialer.DialContext(ctx, "tcp", fmt.Sprint("127.0.0.1:", port)); return err }); err != nil {
		return "", err
	}
	defer conn.Close()
	_ = conn.SetDeadline(time.Now().Add(clientTimeout)) // if it or the write fails, so does the read
	fmt.Fprintf(conn, "%s /?id=%s HTTP/1.1\r\nHost: a.test\r\nContent-Length: 0\r\n\r\n", method, c.id)
	res, err := http.ReadResponse(bufio.NewReader(conn), nil)
	if err != nil {
		return "", err
	} else if res.StatusCode != http.StatusOK {
		return "", errors.New(res.Status)
	}
	return res.Header.Get("Backend"), nil
}
