package mockbackend

import (
	"context"
	"net"
	"testing"
	"time"
)

// TestStoppedWhileCopied: a backend that has stopped accepts nothing, even while another process has a copy
// of its listener.
func TestStoppedWhileCopied(t *testing.T) {
	cfg := Config{ID: "a", Region: "sa"}
	lines, err := NewTCP(cfg)
	if err != nil {
		t.Fatal(err)
	}
	requests, err := New(cfg)
	if err != nil {
		t.Fatal(err)
	}
	t.Run("TCP", func(t *testing.T) { stopWhileCopied(t, lines.Serve) })
	t.Run("HTTP", func(t *testing.T) { stopWhileCopied(t, requests.Serve) })
}

func stopWhileCopied(t *testing.T, serve func(context.Context, net.Listener) error) {
	ln, err := net.ListenTCP("tcp", &net.TCPAddr{IP: net.IPv4(127, 0, 0, 1)})
	if err != nil {
		t.Fatal(err)
	}
	copied, err := ln.File()
	if err != nil {
		t.Fatal(err)
	}
	defer copied.Close()
	ctx, cancel := context.WithCancel(t.Context())
	served := make(chan error, 1)
	go func() { served <- serve(ctx, ln) }()
	cancel()
	if err := <-served; err != nil {
		t.Fatal(err)
	}
	if c, err := net.DialTimeout("tcp", ln.Addr().String(), time.Second); err == nil {
		c.Close()
		t.Error("it accepts a connection")
	}
}
