package harness

import (
	"bufio"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/netip"
	"strings"
	"testing"

	"github.com/pires/go-proxyproto"
)

// HeaderReader is an HTTP server that requires a PROXY header. It answers with the client's
// address from the header, and logs it. It is nginx or HAProxy or, if they are not installed,
// a server in Go with the same library for PROXY headers as the POP.
type HeaderReader struct {
	Kind      string
	Addr      netip.AddrPort
	ClientLog func() string // returns its log of clients
}

func StartGoHeaderReader(t *testing.T) *HeaderReader {
	t.Helper()
	ln := &proxyproto.Listener{Listener: Listen(t), ConnPolicy: func(proxyproto.ConnPolicyOptions) (proxyproto.Policy, error) { return proxyproto.REQUIRE, nil }}
	log := &LogBuffer{}
	server := &http.Server{Handler: http.HandlerFunc(func(w http.ResponseWriter, req *http.Request) {
		to := req.Context().Value(http.LocalAddrContextKey)
		fmt.Fprintf(log, "client=%s\n", req.RemoteAddr)
		fmt.Fprintf(w, "client=%s server=%s\n", req.RemoteAddr, to)
	})}
	done := make(chan error, 1)
	go func() { done <- server.Serve(ln) }()
	t.Cleanup(func() {
		_ = server.Close()
		if err := <-done; !errors.Is(err, http.ErrServerClosed) {
			t.Error(err)
		}
	})
	return &HeaderReader{Kind: "Go", Addr: AddrOf(ln.Listener), ClientLog: log.String}
}

// RequestWithPrefix sends first and then an HTTP request to addr. It returns the body of the answer, and
// the local address of the connection.
func RequestWithPrefix(addr string, first []byte) (said, from string, err error) {
	c, err := ClientsOf(addr).Dial(first)
	if err != nil {
		return "", "", err
	}
	defer c.Close()
	if _, err := io.WriteString(c, "GET / HTTP/1.1\r\nHost: a\r\nConnection: close\r\n\r\n"); err != nil {
		return "", "", err
	}
	resp, err := http.ReadResponse(bufio.NewReader(c), nil)
	if err != nil {
		return "", "", err
	}
	defer resp.Body.Close()
	body, err := io.ReadAll(resp.Body)
	return strings.TrimSpace(string(body)), c.LocalAddr().String(), err
}
