//go:build linux

package main

import (
	"context"
	"crypto/tls"
	"encoding/binary"
	"io"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"github.com/edgeproxy/edgeproxy/bench/internal/hosts"
)

const (
	smallSize      = 64 // bytes of a request, and of a small answer
	requestTimeout = 15 * time.Second
)

// serveApp answers each request with as many bytes as its first 8 say.
func serveApp(ln net.Listener) {
	zeros := make([]byte, 256<<10)
	for {
		c, err := ln.Accept()
		if err != nil {
			return
		}
		go func() {
			defer c.Close()
			for request := make([]byte, smallSize); err == nil; {
				_, err = io.ReadFull(c, request)
				for left := binary.BigEndian.Uint64(request); left > 0 && err == nil; {
					var n int
					n, err = c.Write(zeros[:min(left, uint64(len(zeros)))])
					left -= uint64(n)
				}
			}
		}()
	}
}

// clients are the clients of a pair on one host.
type clients struct {
	host *hosts.Host
	pair *pair
}

func (cs clients) dial() (c net.Conn, err error) {
	err = cs.host.Do(func() error {
		c, err = net.DialTimeout("tcp", cs.pair.addr(), requestTimeout)
		return err
	})
	if err == nil && cs.pair.https {
		c = tls.Client(c, &tls.Config{ServerName: siteName, InsecureSkipVerify: true, CurvePreferences: []tls.CurveID{tls.X25519}})
	}
	return c, err
}

func ask(c net.Conn, size uint64) error {
	request := make([]byte, smallSize)
	binary.BigEndian.PutUint64(request, size)
	_, err := c.Write(request)
	return err
}

// request makes a small request on c, or on a new connection if c is nil.
func (cs clients) request(c net.Conn) (err error) {
	if c == nil {
		if c, err = cs.dial(); err != nil {
			return err
		}
		defer c.Close()
	}
	_ = c.SetDeadline(time.Now().Add(requestTimeout))
	if err = ask(c, smallSize); err == nil {
		_, err = io.ReadFull(c, make([]byte, smallSize))
	}
	return err
}

// timings are the results of small requests.
type timings struct {
	mu     sync.Mutex
	ms     []float64
	failed int
}

// repeat makes small requests as request does, until ctx ends.
func (cs clients) repeat(ctx context.Context, c net.Conn, pause time.Duration, t *timings) {
	for ; ctx.Err() == nil; hosts.Sleep(ctx, pause) {
		began := time.Now()
		err := cs.request(c)
		t.mu.Lock()
		if t.ms = append(t.ms, time.Since(began).Seconds()*1000); err != nil {
			t.failed++
		}
		t.mu.Unlock()
	}
}

// download receives until ctx ends, and adds the bytes to total. It returns an error if it ends before.
func (cs clients) download(ctx context.Context, total *atomic.Int64) error {
	c, err := cs.dial()
	if err != nil {
		return err
	}
	context.AfterFunc(ctx, func() { c.Close() })
	err = ask(c, 1<<60)
	for buf := make([]byte, 256<<10); err == nil; {
		var n int
		n, err = c.Read(buf)
		total.Add(int64(n))
	}
	if ctx.Err() != nil {
		return nil
	}
	return err
}
