//go:build slow

package lifecycle

import (
	"bufio"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"slices"
	"sync"
	"testing"

	"github.com/pires/go-proxyproto"
)

// service is a kind of service, and a column of the table of allowed failures.
type service struct {
	name       string   // also of its app
	port       string   // where its clients connect
	serverName string   // that its clients ask for by TLS; empty: they use no TLS
	flags      []string // of "service add", besides --listen and --sni
	backends   placement
	http       bool // it has --http, and its clients send requests

	// request replaces the exchange of lines with the app. Such a service has no client that
	// keeps its connection open.
	request func(net.Conn) error
}

// placement says where the backends of a service run.
type placement int

const (
	ownMachine placement = iota // one, which all POPs reach
	besidePOPs                  // at 127.0.0.1 of each POP but the first
	builtIn                     // the POP answers, and there is no row in services
)

const (
	orderedName     = "www.example.com"
	filesName       = "files.example.com"
	passthroughName = "pass.example.com"
	httpName        = "app.example.com"
	httpLinkName    = "far.example.com"
	websiteName     = "site.example.com"
)

var services = []service{
	{name: "tcp", port: "5432"},
	{name: "passthrough", port: "443", serverName: passthroughName, flags: []string{"--mode", "tls-passthrough"}},
	{name: "ordered", port: "443", serverName: orderedName, flags: []string{"--mode", "tls-terminate", "--cert", "acme"}},
	{name: "files", port: "443", serverName: filesName, flags: []string{"--mode", "tls-terminate"}},
	{name: "link", port: "6379", backends: besidePOPs},
	{name: "port80", port: "80", backends: builtIn, request: requestRedirect},
	{name: "http", port: "443", serverName: httpName, http: true, flags: []string{"--http", "--cert", "acme"}},
	{name: "httplink", port: "443", serverName: httpLinkName, http: true, flags: []string{"--http"}, backends: besidePOPs},
	{name: "website", port: "443", serverName: websiteName, http: true, flags: []string{"--website"}, backends: besidePOPs},
}

var onlyWebsite = []string{"website"}

func serviceNamed(name string) service {
	return services[slices.IndexFunc(services, func(s service) bool { return s.name == name })]
}

// serve runs an app of the service until the test ends.
func (s service) serve(t testing.TB, ln net.Listener, cert tls.Certificate) {
	if s.http {
		serveWebApp(t, ln, s.name)
	} else {
		serveApp(t, ln, s.name, cert)
	}
}

// requestRedirect checks that a plain HTTP request is sent on to HTTPS.
func requestRedirect(c net.Conn) error {
	if _, err := fmt.Fprintf(c, "GET /page HTTP/1.1\r\nHost: %s\r\nConnection: close\r\n\r\n", orderedName); err != nil {
		return err
	}
	answer, err := http.ReadResponse(bufio.NewReader(c), nil)
	if err != nil {
		return err
	}
	defer answer.Body.Close()
	if to := answer.Header.Get("Location"); to != "https://"+orderedName+"/page" {
		return fmt.Errorf("%s to %q, want a redirect to HTTPS", answer.Status, to)
	}
	return nil
}

// errMixedUp means that another app than that of the service has answered.
var errMixedUp = errors.New("wrong answer")

// exchange sends a line to an app, and checks the answer.
func exchange(c net.Conn, app string) error {
	if _, err := io.WriteString(c, "hello\n"); err != nil {
		return err
	}
	got, err := bufio.NewReader(c).ReadString('\n') // nothing follows the line
	if want := app + ": hello\n"; err == nil && got != want {
		return fmt.Errorf("%w %q, want %q", errMixedUp, got, want)
	}
	return err
}

// serveApp answers each line with the app's name and that line, until the test ends. The app
// takes connections with and without a PROXY header, and with and without TLS, so that it works
// with every option of its service.
func serveApp(t testing.TB, ln net.Listener, app string, cert tls.Certificate) {
	config := &tls.Config{Certificates: []tls.Certificate{cert}}
	var all sync.WaitGroup
	all.Go(func() {
		for {
			c, err := ln.Accept()
			if err != nil {
				return
			}
			all.Go(func() {
				defer c.Close()
				defer context.AfterFunc(t.Context(), func() { c.Close() })()
				answerLines(c, app, config)
			})
		}
	})
	t.Cleanup(func() {
		ln.Close()
		all.Wait()
	})
}

func answerLines(c net.Conn, app string, config *tls.Config) {
	const tlsHandshake = 0x16
	r := bufio.NewReader(c)
	if _, err := proxyproto.Read(r); err != nil && !errors.Is(err, proxyproto.ErrNoProxyProtocol) {
		return
	}
	c = bufferedConn{c, r}
	if first, err := r.Peek(1); err == nil && first[0] == tlsHandshake {
		c = tls.Server(c, config)
	}
	for lines := bufio.NewScanner(c); lines.Scan(); {
		fmt.Fprintf(c, "%s: %s\n", app, lines.Text())
	}
}

// bufferedConn is a connection whose first bytes are in a buffer.
type bufferedConn struct {
	net.Conn
	r *bufio.Reader
}

func (c bufferedConn) Read(p []byte) (int, error) { return c.r.Read(p) }
