package harness

import (
	"context"
	"crypto/tls"
	"fmt"
	"io"
	"net"
	"net/http"
	"strings"
	"testing"
)

// StartWebApp starts a backend that speaks HTTP/1.1 and h2c. It answers with its id and with what it has learned
// of the request.
func StartWebApp(t *testing.T, id string, onRequest func(http.ResponseWriter, *http.Request)) (addr string) {
	ln := Listen(t)
	server := &http.Server{Protocols: new(http.Protocols), Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		body, _ := io.ReadAll(r.Body)
		if onRequest != nil {
			onRequest(w, r)
		}
		fmt.Fprintf(w, "%s %s %s://%s pop=%s for=%s body=%s", id, r.Proto, r.Header.Get("X-Forwarded-Proto"), r.Host,
			r.Header.Get("Edgeproxy-Pop"), r.Header.Get("X-Forwarded-For"), body)
	})}
	server.Protocols.SetHTTP1(true)
	server.Protocols.SetUnencryptedHTTP2(true)
	go func() { _ = server.Serve(ln) }()
	t.Cleanup(func() { server.Close() })
	return ln.Addr().String()
}

// Visitor is an HTTP client that connects to one address, whatever the URL, and trusts every certificate.
type Visitor struct{ Transport *http.Transport }

func NewVisitor(t *testing.T, addr string, http2 bool) Visitor {
	transport := &http.Transport{TLSClientConfig: &tls.Config{InsecureSkipVerify: true}, ForceAttemptHTTP2: http2,
		DialContext: func(ctx context.Context, network, _ string) (net.Conn, error) {
			return new(net.Dialer).DialContext(ctx, network, addr)
		}}
	t.Cleanup(transport.CloseIdleConnections)
	return Visitor{transport}
}

// Check returns an error unless the status line, the header Location and the body contain all words. A request
// with a body is a POST. It has X-Forwarded-For, so a POP takes a visitor at a loopback address for a relay.
func (v Visitor) Check(url, body string, words ...string) error {
	ctx, cancel := context.WithTimeout(context.Background(), WaitTimeout)
	defer cancel()
	method := http.MethodGet
	if body != "" {
		method = http.MethodPost
	}
	req, _ := http.NewRequestWithContext(ctx, method, url, strings.NewReader(body))
	req.Header.Set("X-Forwarded-For", "203.0.113.7")
	res, err := v.Transport.RoundTrip(req)
	if err != nil {
		return err
	}
	defer res.Body.Close()
	text, err := io.ReadAll(res.Body)
	if got := fmt.Sprintf("%s %s %s %s", res.Proto, res.Status, res.Header.Get("Location"), text); err != nil || !ContainsAll(got, words) {
		return fmt.Errorf("%s %s: %q, %v; want %q", method, url, got, err, words)
	}
	return nil
}

func (v Visitor) Expect(t *testing.T, url, body string, words ...string) {
	t.Helper()
	if err := v.Check(url, body, words...); err != nil {
		t.Fatal(err)
	}
}
