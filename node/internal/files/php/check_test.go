package php

import (
	"net"
	"net/http"
	"net/http/httptest"
	"testing"

	"github.com/edgeproxy/edgeproxy/proxy/backlog"
)

func TestOnlyACheckPassesNoGate(t *testing.T) {
	s, r := &Site{Gate: new(backlog.Gate)}, &http.Request{Header: http.Header{"User-Agent": {"edgeproxy-health"}}}
	if s.gateFor(r) != nil {
		t.Error("a check waits at the gate")
	}
	for _, name := range []string{"X-Forwarded-For", "X-Request-Id", "Edgeproxy-Pop"} {
		visit := r.Clone(t.Context())
		if visit.Header.Set(name, "1"); s.gateFor(visit) == nil {
			t.Errorf("a visitor with the user agent of a check does not wait if routes leave only %s", name)
		}
		if visit.Header.Set("Edgeproxy-Check", "1"); s.gateFor(visit) != nil {
			t.Errorf("a probe with %s waits at the gate", name)
		}
	}
}

func TestOnlyACheckNeedsNoGuard(t *testing.T) {
	s := &Site{CheckPath: "/local/ping.php?full"}
	newCheck := func() *http.Request {
		r := httptest.NewRequestWithContext(WithConn(t.Context(), new(net.TCPConn)), "GET", s.CheckPath, nil)
		r.Header.Set("User-Agent", "edgeproxy-health")
		return r
	}
	if !s.isCheck(newCheck()) {
		t.Error("a check needs a guard")
	}
	changes := map[string]func(*http.Request){
		"no port":        func(r *http.Request) { *r = *r.WithContext(t.Context()) },
		"another path":   func(r *http.Request) { r.RequestURI = "/local/admin.php?full" },
		"another query":  func(r *http.Request) { r.RequestURI += "&reset" },
		"another method": func(r *http.Request) { r.Method = "POST" },
	}
	for _, name := range []string{"User-Agent", "X-Forwarded-For", "X-Forwarded-Host", "X-Real-Ip", "X-Request-Id", "Edgeproxy-Pop", "Edgeproxy-Restricted"} {
		changes[name] = func(r *http.Request) { r.Header.Set(name, "none") }
	}
	for name, change := range changes {
		r := newCheck()
		if change(r); s.isCheck(r) {
			t.Errorf("a request with %s counts as a check", name)
		}
	}
}
