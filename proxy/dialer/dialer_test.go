package dialer_test

import (
	"context"
	"encoding/pem"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/proxy/dialer"
)

func tlsEndpoint(ln net.Listener, name, trust string) mesh.Endpoint {
	return mesh.Endpoint{Addr: ln.Addr().(*net.TCPAddr).AddrPort(), Transport: mesh.TransportSpec{TLS: true, Name: name, Trust: trust}.Transport()}
}

func TestCertificateIsVerified(t *testing.T) {
	server := httptest.NewTLSServer(http.NotFoundHandler())
	defer server.Close()
	own := string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: server.Certificate().Raw}))
	fingerprint := mesh.Fingerprint(server.Certificate())
	var d dialer.Dialer
	for _, c := range []struct{ name, trust, protocol, want string }{
		{"example.com", own, dialer.HTTP1, ""},
		{"", own, "", ""},
		{"example.org", fingerprint, "", ""},
		{"example.org", mesh.TrustAny, "", ""},
		{"example.com", "", "", fingerprint},
		{"example.com", "sha256:" + strings.Repeat("0", 64), "", fingerprint},
		{"example.org", own, "", "--tls-name"},
		{"example.com", own, dialer.HTTP2, "does not offer HTTP/2"},
	} {
		conn, _, err := d.Dial(t.Context(), dialer.Target{Endpoint: tlsEndpoint(server.Listener, c.name, c.trust), Protocol: c.protocol})
		if err == nil {
			conn.Close()
		}
		if verdict := fmt.Sprintf("%.120v", errors.Unwrap(err)); (err == nil) != (c.want == "") || !strings.Contains(verdict, c.want) {
			t.Errorf("name %q, trust %.12q: %v, want %q", c.name, c.trust, err, c.want)
		}
	}
}

func TestSessionIsResumedOnlyOnRequest(t *testing.T) {
	server := httptest.NewTLSServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) { fmt.Fprint(w, r.TLS.DidResume) }))
	defer server.Close()
	for _, resumes := range []bool{false, true} {
		d := dialer.Dialer{ResumesTLS: resumes}
		for _, want := range []bool{false, resumes} {
			conn, _, err := d.Dial(t.Context(), dialer.Target{Endpoint: tlsEndpoint(server.Listener, "", mesh.Fingerprint(server.Certificate()))})
			if err != nil {
				t.Fatal(err)
			}
			defer conn.Close()
			io.WriteString(conn, "GET / HTTP/1.0\r\n\r\n")
			if got, err := io.ReadAll(conn); !strings.HasSuffix(string(got), fmt.Sprint(want)) {
				t.Errorf("got %q, %v; want %v", got, err, want)
			}
		}
	}
}

func TestIdleTLSConnectionReportsUnreadData(t *testing.T) {
	server := httptest.NewTLSServer(http.NotFoundHandler())
	defer server.Close()
	conn, _, err := new(dialer.Dialer).Dial(t.Context(), dialer.Target{Endpoint: tlsEndpoint(server.Listener, "", mesh.TrustAny)})
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	if _, ok := dialer.SocketOf(conn).(dialer.KernelConn); !ok {
		t.Error("the socket below TLS is not found")
	}
	if !conn.(dialer.SilenceReporter).IsSilent() {
		t.Fatal("a new connection is not silent")
	}
	io.WriteString(conn, "GET / HTTP/1.1\r\nHost: h\r\n\r\n")
	if _, err := conn.Read(make([]byte, 1)); err != nil || conn.(dialer.SilenceReporter).IsSilent() {
		t.Errorf("the rest of a response is not noticed: %v", err)
	}
}

func TestLinkPassesNoPlainTextToTLS(t *testing.T) {
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer ln.Close()
	conn, err := new(dialer.Dialer).DialForLink(t.Context(), tlsEndpoint(ln, "", ""))
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	if n, err := io.WriteString(conn, "GET /secret"); n > 0 || err == nil {
		t.Fatalf("wrote %d bytes, %v", n, err)
	}
	if _, err := conn.Read(make([]byte, 1)); err == nil {
		t.Error("the connection goes on")
	}
}

// fullBacklog fails this number of connects as Linux does.
type fullBacklog int

func (n *fullBacklog) WithSocket(path string, connect func(string) error) error {
	if *n--; *n >= 0 {
		return syscall.EAGAIN
	}
	return connect(path)
}

func TestFullBacklogIsAwaited(t *testing.T) {
	t.Chdir(t.TempDir())
	ln, err := net.Listen("unix", "app")
	if err != nil {
		t.Fatal(err)
	}
	defer ln.Close()
	to := dialer.Target{Endpoint: mesh.Endpoint{Transport: mesh.TransportSpec{Socket: "app"}.Transport()}}
	conn, _, err := (&dialer.Dialer{Sockets: new(fullBacklog(3))}).Dial(t.Context(), to)
	if err != nil {
		t.Fatal(err)
	}
	conn.Close()
	ctx, cancel := context.WithTimeout(t.Context(), 10*time.Millisecond)
	defer cancel()
	if _, _, err := (&dialer.Dialer{Sockets: new(fullBacklog(1e6))}).Dial(ctx, to); !errors.Is(err, context.DeadlineExceeded) {
		t.Errorf("a backlog that stays full gives %v", err)
	}
	if _, _, err := new(dialer.Dialer).Dial(t.Context(), to); err == nil {
		t.Error("a dialer without Sockets has connected")
	}
}
