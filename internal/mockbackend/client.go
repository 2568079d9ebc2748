package mockbackend

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"net"
	"net/netip"
	"strings"
	"time"
)

// Call is a client for TCP backends, directly or through a proxy. It opens N connections, checks an
// echo on each one, and closes them all at the end.
type Call struct {
	Addr    string        // host:port
	From    netip.Prefix  // if valid, each connection sends a PROXY header with the next address of this network
	N       int           // number of connections
	Timeout time.Duration // of each connection
}

// Do writes the greeting of each connection to out. It stops at the first error and returns it.
func (c Call) Do(ctx context.Context, out io.Writer) error {
	d := net.Dialer{Timeout: c.Timeout}
	for i := range c.N {
		conn, err := d.DialContext(ctx, "tcp", c.Addr)
		if err != nil {
			return err
		}
		defer conn.Close() // at the end, so that all connections are open at the same time
		greeting, err := c.exchange(conn, i)
		if err != nil {
			return fmt.Errorf("connection %d to %s: %w", i+1, c.Addr, err)
		}
		if _, err := io.WriteString(out, greeting); err != nil {
			return err
		}
	}
	return nil
}

// exchange sends a line on the n-th connection. It returns the greeting of the backend, or an error
// if the line does not come back.
func (c Call) exchange(conn net.Conn, n int) (greeting string, err error) {
	if err := conn.SetDeadline(time.Now().Add(c.Timeout)); err != nil {
		return "", err
	}
	if c.From.IsValid() {
		if _, err := io.WriteString(conn, proxyHeader(nthAddr(c.From, n))); err != nil {
			return "", err
		}
	}
	line := fmt.Sprintf("line %d", n)
	if _, err := fmt.Fprintln(conn, line); err != nil { // before reading the greeting, because Both greets silent clients late
		return "", err
	}
	r := bufio.NewReader(conn)
	if greeting, err = r.ReadString('\n'); err != nil {
		return "", fmt.Errorf("no greeting from the backend: %w", err)
	}
	echo, err := r.ReadString('\n')
	if err != nil {
		return "", fmt.Errorf("no echo from the backend: %w", err)
	}
	if !strings.HasSuffix(echo, "Echo: "+line+"\n") {
		return "", fmt.Errorf("wrong echo: %q came back as %q", line, echo)
	}
	return greeting, nil
}

// nthAddr returns the n-th address after the address in network. After the last address of the
// network it continues with the first.
func nthAddr(network netip.Prefix, n int) netip.Addr {
	a := network.Addr()
	for range n {
		if a = a.Next(); !network.Contains(a) {
			a = network.Masked().Addr()
		}
	}
	return a
}

// proxyHeader returns a PROXY header of version 1
// (https://www.haproxy.org/download/3.0/doc/proxy-protocol.txt, section 2.1). The destination is a
// documentation address, because backends do not use it.
func proxyHeader(from netip.Addr) string {
	if from = from.Unmap(); from.Is4() {
		return fmt.Sprintf("PROXY TCP4 %s 192.0.2.1 40000 443\r\n", from)
	}
	return fmt.Sprintf("PROXY TCP6 %s 2001:db8::1 40000 443\r\n", from)
}
