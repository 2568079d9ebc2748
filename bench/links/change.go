//go:build linux

package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/netip"
	"os"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"github.com/edgeproxy/edgeproxy/bench/internal/figures"
	"github.com/edgeproxy/edgeproxy/bench/internal/hosts"
	"golang.org/x/sync/errgroup"
)

// With -change, an operator at the first of the three proxies of -balance moves a server to another port. The operator
// tells one POP, or all HAProxies at once by their runtime API.

const (
	changePause = time.Second // before a change, so that the last one has settled
	pollPause   = 2 * time.Millisecond
	apiToken    = "the-token-of-the-benchmark"
)

// operator tells the proxies of a farm that their server has moved.
type operator interface {
	move(to netip.AddrPort) error
}

// measureChange prints the time from a change until a request through each proxy has reached the new port.
func (w *world) measureChange(ctx context.Context) (err error) {
	all, err := newTriangle()
	if err != nil {
		return err
	}
	pops, haproxies := w.newFarm("edgeproxy"), w.newFarm("leastconn")
	defer func() { err = errors.Join(err, pops.Stop(), haproxies.Stop()) }()
	first := []http.Handler{make(arrivals, len(all))}
	err = errors.Join(w.startFarm(ctx, pops, "edgeproxy", all, first), w.startFarm(ctx, haproxies, "leastconn", all, first))
	if err != nil {
		return err
	}
	runtime := runtimeAPI{all, haproxies.apiPort}
	sessions, err := runtime.open()
	if err != nil {
		return err
	}
	lines := [][]string{{"until a change applies at all proxies, ms", "median", "slowest"}}
	for _, target := range []struct {
		title    string
		farm     *farm
		operator operator
	}{
		{"edgeproxy, the API of one POP", pops, adminAPI{pops}},
		{"haproxy, a new connection to each", haproxies, runtime},
		{"haproxy, an open connection to each", haproxies, sessions},
	} {
		var times []float64
		for range w.cfg.rounds {
			took, err := target.farm.timeChange(ctx, all, target.operator)
			if err != nil {
				return fmt.Errorf("%s: %w", target.title, err)
			}
			times = append(times, took.Seconds()*1000)
		}
		lines = append(lines, []string{target.title, fmt.Sprintf("%.0f", figures.Median(times)), fmt.Sprintf("%.0f", slices.Max(times))})
	}
	return figures.WriteAligned(os.Stdout, lines)
}

// timeChange starts a new server, moves the farm to it, and returns when all proxies have reached it.
func (f *farm) timeChange(ctx context.Context, all []*hosts.Host, o operator) (time.Duration, error) {
	addr, reached := netip.MustParseAddrPort(fmt.Sprint("127.0.0.1:", hosts.NewPort())), make(arrivals, len(all))
	if err := serveOnAll(all, addr.String(), reached); err != nil {
		return 0, err
	}
	hosts.Sleep(ctx, changePause)
	ctx, cancel := context.WithTimeout(ctx, answerTimeout)
	defer cancel()
	group, ctx := errgroup.WithContext(ctx)
	began := time.Now()
	group.Go(func() error { return o.move(addr) })
	for i := range all {
		group.Go(func() error {
			for ; ctx.Err() == nil; time.Sleep(pollPause) {
				if err := f.get(i, fmt.Sprint("proxy=", i)); err != nil || reached[i].Load() {
					return err
				}
			}
			return fmt.Errorf("proxy %d has not reached the new port: %w", i, ctx.Err())
		})
	}
	err := group.Wait()
	return time.Since(began), err
}

// arrivals is a server that notes, for each proxy, whether a client's request has come through it.
type arrivals []atomic.Bool

func (a arrivals) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	// HAProxy 2.6 can go on using a connection to the old port.
	w.Header().Set("Connection", "close")
	if proxy, err := strconv.Atoi(r.FormValue("proxy")); err == nil { // a POP's own request names none
		a[proxy].Store(true)
	}
}

// adminAPI changes the row at the farm's first POP.
type adminAPI struct{ farm *farm }

func (a adminAPI) move(to netip.AddrPort) error {
	url := fmt.Sprintf("http://127.0.0.1:%d/api/v1/backends/web-0", a.farm.apiPort)
	req, err := http.NewRequest(http.MethodPatch, url, strings.NewReader(fmt.Sprintf(`{"port":%d}`, to.Port())))
	if err != nil {
		return err
	}
	req.Header.Set("Authorization", "Bearer "+apiToken)
	return do(a.farm.clients[0], req)
}

// runtimeAPI connects to all HAProxies for each change, as a script does.
type runtimeAPI struct {
	hosts []*hosts.Host
	port  int
}

func (r runtimeAPI) move(to netip.AddrPort) error {
	sessions, err := r.open()
	if err != nil {
		return err
	}
	return errors.Join(sessions.move(to), sessions.send("quit"))
}

// open connects from the first host to all HAProxies at once.
func (r runtimeAPI) open() (runtimeSessions, error) {
	sessions := make(runtimeSessions, len(r.hosts))
	var group errgroup.Group
	for i, h := range r.hosts {
		group.Go(func() (err error) {
			if sessions[i], err = dialFrom(r.hosts[0], fmt.Sprint(h.Addr, ":", r.port)); err == nil {
				go discardUntilClosed(sessions[i])
			}
			return err
		})
	}
	if err := group.Wait(); err != nil {
		return nil, err
	}
	return sessions, sessions.send("prompt") // keeps a connection open after a command
}

func discardUntilClosed(c net.Conn) {
	defer c.Close()
	_, _ = io.Copy(io.Discard, c) // the clients notice if a command has failed
}

// runtimeSessions are open connections to all HAProxies, as a controller has.
type runtimeSessions []net.Conn

func (s runtimeSessions) move(to netip.AddrPort) error {
	return s.send(fmt.Sprintf("set server web/web-0 addr %s port %d", to.Addr(), to.Port()))
}

func (s runtimeSessions) send(command string) error {
	for _, c := range s {
		if _, err := fmt.Fprintln(c, command); err != nil {
			return err
		}
	}
	return nil
}
