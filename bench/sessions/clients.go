//go:build linux

package main

import (
	"bufio"
	"cmp"
	"context"
	"fmt"
	"net"
	"net/http"
	"sync"
	"time"

	"github.com/edgeproxy/edgeproxy/bench/internal/hosts"
)

const (
	backendHeader = "Backend"
	clientTimeout = 20 * time.Second
	pause         = 80 * time.Millisecond // after each arrival
)

// newAddress returns a client address that the farm has not seen.
func (f *farm) newAddress() net.IP {
	f.addresses++
	return net.IPv4(127, byte(f.seed), byte(f.addresses>>8), byte(f.addresses))
}

// visit returns the backend that a client gets at a proxy.
func (f *farm) visit(ctx context.Context, client net.IP, proxy int) (backend string) {
	defer hosts.Sleep(ctx, pause)
	conn := f.dial(ctx, client, proxy)
	if conn == nil {
		return ""
	}
	defer conn.Close()
	backend, err := get(conn, "/")
	f.failure = cmp.Or(f.failure, err)
	return backend
}

// enter sends a new member of a room to each of the proxies at once, and returns their backends. The members stay.
func (f *farm) enter(ctx context.Context, room string, at ...int) (got []string) {
	defer hosts.Sleep(ctx, pause)
	var conns []net.Conn
	for _, proxy := range at {
		if conn := f.dial(ctx, f.newAddress(), proxy%proxies); conn != nil {
			conns, f.closers = append(conns, conn), append(f.closers, conn)
		}
	}
	got, errs := make([]string, len(at)), make([]error, len(at))
	var asking sync.WaitGroup
	for i, conn := range conns {
		asking.Go(func() { got[i], errs[i] = get(conn, fmt.Sprintf("/?room=%s-%d", room, f.seed)) })
	}
	asking.Wait()
	f.failure = cmp.Or(f.failure, cmp.Or(errs...))
	return got
}

// dial returns nil if it fails, or if a request has failed before.
func (f *farm) dial(ctx context.Context, client net.IP, proxy int) (conn net.Conn) {
	if f.failure == nil {
		dialer := net.Dialer{LocalAddr: &net.TCPAddr{IP: client}, Timeout: clientTimeout}
		f.failure = f.host.Do(func() (err error) { conn, err = dialer.DialContext(ctx, "tcp", addr(proxyPort, proxy)); return err })
	}
	return conn
}

// get returns the backend that answers a request. It does not read the body.
func get(conn net.Conn, path string) (backend string, err error) {
	_ = conn.SetDeadline(time.Now().Add(clientTimeout)) // if it fails, so does the read
	fmt.Fprintf(conn, "GET %s HTTP/1.1\r\nHost: app.test\r\n\r\n", path)
	res, err := http.ReadResponse(bufio.NewReader(conn), nil)
	if err != nil {
		return "", fmt.Errorf("GET %s: %w", path, err)
	}
	if res.StatusCode != http.StatusOK {
		return "", fmt.Errorf("GET %s: %s", path, res.Status)
	}
	return res.Header.Get(backendHeader), nil
}
