package checker

import (
	"bufio"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"strings"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/rs/zerolog"
)

// serveLongPage answers one request, and returns an error unless the client then closes in the ordinary way.
func serveLongPage(ln net.Listener, secure *tls.Config, status int) error {
	socket, err := ln.Accept()
	if err != nil {
		return err
	}
	defer socket.Close()
	conn := socket
	if secure != nil {
		conn = tls.Server(socket, secure)
	}
	req, err := http.ReadRequest(bufio.NewReader(conn))
	if err != nil {
		return err
	}
	if c, ok := conn.(*tls.Conn); req.Host != "db.example:8008" || ok && c.ConnectionState().ServerName != "db.example" {
		return errors.New("the check did not ask for its host")
	}
	_, err = fmt.Fprintf(conn, "HTTP/1.1 %d X\r\nContent-Length: 60000\r\n\r\n%s\r\n", status, strings.Repeat("x", 60000))
	_, readErr := io.Copy(io.Discard, socket)
	return errors.Join(err, readErr)
}

func TestLongPageEndsWithoutReset(t *testing.T) {
	server := httptest.NewTLSServer(nil) // for its self-signed certificate
	server.Close()
	for kind, secure := range map[string]*tls.Config{"http": nil, "https": server.TLS} {
		for _, status := range []int{200, 503} {
			ln, err := net.Listen("tcp", "127.0.0.1:0")
			if err != nil {
				t.Fatal(err)
			}
			defer ln.Close()
			served := make(chan error, 1)
			go func() { served <- serveLongPage(ln, secure, status) }()
			check, _ := mesh.ParseCheck(kind + " host=db.example:8008 timeout=30s")
			err = New(Config{}, zerolog.Nop()).Check(t.Context(), Target{Addr: netip.MustParseAddrPort(ln.Addr().String()), Check: check})
			if (err == nil) != (status == 200) {
				t.Errorf("%s, status %d: %v", kind, status, err)
			}
			if err := <-served; err != nil {
				t.Errorf("%s, status %d, at the server: %v", kind, status, err)
			}
		}
	}
}

func TestRedirectToAnotherNameOfTheServiceIsFollowedOnce(t *testing.T) {
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if to := map[string]string{"a": "dead", "b": "foreign", "c": "d", "d": "c", "e": "DEAD:8443"}[r.Host]; to != "" {
			http.Redirect(w, r, "https://"+to+"/", http.StatusFound)
		} else {
			w.WriteHeader(http.StatusBadGateway)
		}
	}))
	defer server.Close()
	for options, passes := range map[string]bool{"host=a": false, "host=e": false, "host=b": true, "host=c": true, "host=a status=302": true} {
		check, err := mesh.ParseCheck("http timeout=30s " + options)
		if err != nil {
			t.Fatal(err)
		}
		target := Target{Addr: netip.MustParseAddrPort(server.Listener.Addr().String()), Check: check, Names: "a b c d e dead"}
		if err := New(Config{}, zerolog.Nop()).Check(t.Context(), target); (err == nil) != passes {
			t.Errorf("%s: %v", options, err)
		}
	}
}

func TestCheckThatPassesByARedirectIsNamed(t *testing.T) {
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if to := map[string]string{"closed": "/login?token=1", "www": "https://open/", "old": "https://closed/"}[r.Host]; to != "" {
			http.Redirect(w, r, to, http.StatusFound)
		}
	}))
	defer server.Close()
	for options, want := range map[string]string{"closed": "/login", "old": "/login", "www": "", "closed status=302": "", "closed status=200": ""} {
		check, err := mesh.ParseCheck("http interval=200ms timeout=30s host=" + options)
		if err != nil {
			t.Fatal(err)
		}
		c := New(Config{}, zerolog.Nop())
		c.Assign([]Target{{ID: "a", Addr: netip.MustParseAddrPort(server.Listener.Addr().String()), Check: check, Names: "open closed"}})
		c.backends["a"].due = time.Now()
		c.startDue(t.Context())
		if c.checks.Wait(); c.Redirects()["a"] != want {
			t.Errorf("%s: %v, want %q", options, c.Redirects(), want)
		}
		if c.Assign(nil); len(c.Redirects()) > 0 {
			t.Errorf("%s: a removed backend is still named", options)
		}
	}
}
