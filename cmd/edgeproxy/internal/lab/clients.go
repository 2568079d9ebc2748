package lab

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"regexp"
	"time"

	"github.com/edgeproxy/edgeproxy/geo"
	"github.com/edgeproxy/edgeproxy/geo/mmdb"
	"github.com/edgeproxy/edgeproxy/internal/loops"
	proxyproto "github.com/pires/go-proxyproto"
)

// clientAddrs are addresses of universities, exchanges and other well-known networks in some thirty
// countries on all continents. They are only written into PROXY headers. The country of each comes
// from the country database.
var clientAddrs = []string{
	"200.160.2.3", "200.45.191.35", "146.83.100.1", "181.48.0.1", "200.62.191.1", "179.27.169.1", // South America
	"8.8.8.8", "142.103.1.1", "132.248.10.1", "163.178.1.1", "136.145.1.1", "168.234.1.1", "168.77.1.1", // North and Central America
	"193.99.144.80", "212.27.48.10", "212.58.244.1", "193.206.158.1", "130.206.1.2", "2001:67c:2e8:22::c100:68b", "194.204.159.1", "130.242.0.1", // Europe
	"203.178.141.194", "165.21.83.88", "168.126.63.1", "14.139.34.1", "202.96.209.5", "203.162.4.191", "202.134.0.155", "168.95.1.1", // Asia
	"203.50.2.71", "202.27.184.3", // Oceania
	"197.248.0.1", "196.4.160.2", "41.67.128.1", "163.121.128.134", "212.217.0.1", // Africa
}

// client is an address in one country from which traffic seems to come.
type client struct {
	addr  netip.Addr
	place geo.Place
}

// locateClients looks up clientAddrs in the country database that the POPs use, and returns one client for each country.
// It leaves out western Asia, because the region of such a client depends on the backends.
func locateClients(r *mmdb.Resolver) (list []client, err error) {
	seen := map[string]bool{}
	for _, s := range clientAddrs {
		addr := netip.MustParseAddr(s)
		if place := r.Lookup(addr); place.Region != "" && !place.NearEU && !seen[place.Country] {
			list, seen[place.Country] = append(list, client{addr, place}), true
		}
	}
	if len(list) == 0 {
		return nil, errors.New("the embedded country database knows none of the lab's clients")
	}
	return list, nil
}

// sameNetwork returns the n-th address of the client's network, so that a country has several
// clients. It returns the client's own address if the other one is in another country.
func (c client) sameNetwork(r *mmdb.Resolver, n byte) netip.Addr {
	b := c.addr.AsSlice()
	b[len(b)-1] = n
	if c.addr.Is6() {
		b[7] = n // affinity treats a whole /64 as one client
	}
	addr, _ := netip.AddrFromSlice(b)
	if r.Lookup(addr).Country != c.place.Country {
		return c.addr
	}
	return addr
}

// session is one connection of a client to a POP, and its result.
type session struct {
	client      client
	pop         *pop
	snapshot    int // number of the latest snapshot when the session started
	start       time.Time
	backend     string     // ID of the backend that answered
	region      geo.Region // of that backend
	firstByte   time.Duration
	err         error
	backendDied bool // the session failed because its backend was killed
	wrongRegion bool // another region should have served it
	inCrowd     bool // the session is part of a crowd
}

var greetingPattern = regexp.MustCompile(`^Backend: (\S+) \| Region: (\S+) \| Your IP: `)

// run connects to the POP with addr as the client's address. It reads the greeting of the backend
// and checks an echo. After the time stay it checks a second echo, to see whether the connection
// has survived. It sets s.err if something fails.
func (s *session) run(ctx context.Context, addr netip.Addr, stay time.Duration) {
	s.start = time.Now()
	conn, err := dial(ctx, s.pop.listen)
	if err != nil {
		s.err = err
		return
	}
	defer conn.Close()
	if s.err = writeProxyHeader(conn, addr); s.err != nil {
		return
	}
	if s.err = s.readGreeting(conn); s.err != nil {
		return
	}
	s.firstByte = time.Since(s.start)
	if s.err = conn.echo(s.backend, "hello from "+s.client.place.Country); s.err != nil || stay == 0 {
		return
	}
	if loops.Sleep(ctx, stay) {
		s.err = conn.echo(s.backend, "still here")
	}
}

// lineConn is a connection that is read line by line.
type lineConn struct {
	net.Conn
	lines     *bufio.Reader
	stopTimer func() bool
}

const (
	dialTimeout = 10 * time.Second
	connTimeout = 20 * time.Second
)

// dial opens a connection. All its calls fail when ctx ends.
func dial(ctx context.Context, addr string) (*lineConn, error) {
	conn, err := (&net.Dialer{Timeout: dialTimeout}).DialContext(ctx, "tcp", addr)
	if err != nil {
		return nil, err
	}
	if err := conn.SetDeadline(time.Now().Add(connTimeout)); err != nil {
		return nil, errors.Join(err, conn.Close())
	}
	stopTimer := context.AfterFunc(ctx, func() { _ = conn.SetDeadline(time.Unix(1, 0)) })
	return &lineConn{Conn: conn, lines: bufio.NewReader(conn), stopTimer: stopTimer}, nil
}

func (c *lineConn) Close() error {
	c.stopTimer()
	return c.Conn.Close()
}

// writeProxyHeader sends a PROXY header with addr as the address of the client.
func writeProxyHeader(conn net.Conn, addr netip.Addr) error {
	from := net.TCPAddrFromAddrPort(netip.AddrPortFrom(addr, 40000))
	to := &net.TCPAddr{IP: net.IPv4(192, 0, 2, 1), Port: 443} // a documentation address, because the POP ignores the destination
	if addr.Is6() {
		to.IP = net.ParseIP("2001:db8::1")
	}
	_, err := proxyproto.HeaderProxyFromAddrs(2, from, to).WriteTo(conn)
	return err
}

// readGreeting reads which backend answers, and its region.
func (s *session) readGreeting(conn *lineConn) error {
	line, err := conn.lines.ReadString('\n')
	if err != nil {
		return fmt.Errorf("no greeting from the backend: %w", err)
	}
	m := greetingPattern.FindStringSubmatch(line)
	if m == nil {
		return fmt.Errorf("unexpected greeting %q from the backend", line)
	}
	s.backend, s.region = m[1], geo.Region(m[2])
	return nil
}

// echo sends a line and checks that the backend returns it unchanged.
func (c *lineConn) echo(backend, text string) error {
	if _, err := fmt.Fprintf(c, "%s\n", text); err != nil {
		return err
	}
	line, err := c.lines.ReadString('\n')
	if err != nil {
		return fmt.Errorf("no echo from the backend: %w", err)
	}
	if want := fmt.Sprintf("[%s] Echo: %s\n", backend, text); line != want {
		return fmt.Errorf("the backend's echo came back as %q, expected %q", line, want)
	}
	return nil
}
