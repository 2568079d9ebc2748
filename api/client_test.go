package api

import (
	"context"
	"errors"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"testing"
	"time"
)

func dialTest(t *testing.T, addr, token string) *Client {
	t.Helper()
	c, err := Dial(addr, token)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(c.Close)
	return c
}

// A request ends with the caller's context, and fails if the response is too long.
func TestClientLimits(t *testing.T) {
	var started sync.WaitGroup
	started.Add(1)
	srv := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if strings.HasSuffix(r.URL.Path, "/status") {
			started.Done()
			<-r.Context().Done()
			return
		}
		chunk := []byte(strings.Repeat(" ", 1<<20))
		for {
			if _, err := w.Write(chunk); err != nil {
				return
			}
		}
	}))
	defer srv.Close()
	c := dialTest(t, srv.URL, "")

	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	go func() {
		started.Wait()
		cancel()
	}()
	if _, err := c.Status(ctx); !errors.Is(err, context.Canceled) {
		t.Errorf("canceled: got %v", err)
	}
	if c.maxResponseBytes != maxResponseBytes {
		t.Errorf("responses are limited to %d bytes, want %d", c.maxResponseBytes, maxResponseBytes)
	}
	c.maxResponseBytes = 3 << 20 // the default takes seconds with the race detector
	if _, err := c.Backends(t.Context()); err == nil || !strings.Contains(err.Error(), "larger than 3 MiB") {
		t.Errorf("endless: got %v", err)
	}
}

func TestDial(t *testing.T) {
	for addr, want := range map[string]string{
		"127.0.0.1:8180":                 "127.0.0.1:8180",
		" localhost:8180 ":               "localhost:8180",
		":8180":                          "127.0.0.1:8180",
		"0.0.0.0:8180":                   "127.0.0.1:8180",
		"[::]:8180":                      "127.0.0.1:8180",
		"[2001:db8::1]:8180":             "[2001:db8::1]:8180",
		"http://pop.example:80":          "pop.example:80",
		"https://pop.example/edgeproxy/": "pop.example",
	} {
		c, err := Dial(addr, "")
		if err != nil || c.Addr() != want {
			t.Errorf("Dial(%q): got %v, %v, want %s", addr, c, err, want)
		}
	}
	for _, addr := range []string{"", "8180", "pop.example", "pop.example:", "http://", "http://0.0.0.0", "ftp://pop.example:1", "unix:///run/x", "http://user:pass@pop.example", "pop.example:80?x=y", "pop.example:http x"} {
		if _, err := Dial(addr, ""); err == nil {
			t.Errorf("Dial(%q): no error", addr)
		} else if strings.Contains(err.Error(), "\n") {
			t.Errorf("Dial(%q): %v", addr, err)
		}
	}
	if _, err := Dial("127.0.0.1:8180", "two\nlines"); err == nil || strings.Contains(err.Error(), "two") {
		t.Errorf("token with a line break: got %v", err)
	}
}
