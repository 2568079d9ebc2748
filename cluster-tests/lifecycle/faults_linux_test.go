//go:build slow

package lifecycle

import (
	"context"
	"crypto/tls"
	"fmt"
	"io"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"github.com/edgeproxy/edgeproxy/api"
	"github.com/edgeproxy/edgeproxy/cluster-tests/internal/harness"
)

// In these events clients fail until an operator repairs something. statusWatch judges the warnings.

// killApps ends all apps behind ports that stay open, as those that Docker publishes do.
func killApps(d *deployment) {
	d.playFault("app dead", nil, func() { d.appsDead.Store(true) }, func() { d.appsDead.Store(false) })
}

// freezeApps keeps all apps from answering, while their ports accept connections.
func freezeApps(d *deployment) {
	var visitor sync.WaitGroup
	defer visitor.Wait()
	freeze := func() {
		d.appsHang.Store(true)
		// A POP cannot see a hang that begins after the app's TLS handshake, and all steady clients may be in one.
		visitor.Go(func() { _ = d.newClient(d.pops[0], serviceNamed("passthrough")).try() })
	}
	defer d.appsHang.Store(false) // also if the test ends early
	d.playFault("app hangs", nil, freeze, func() { d.appsHang.Store(false) })
}

// shutPort drops the packets between the first POP and one backend, which the other POPs still reach.
func shutPort(d *deployment) {
	b, err := d.pops[0].BackendInfo("tcp")
	if err != nil {
		d.t.Fatal(err)
	}
	match := fmt.Sprintf("ip saddr %s tcp sport %d", d.network.HostAddr(), b.Port)
	var visitors sync.WaitGroup
	defer visitors.Wait()
	shut := func() {
		d.dropAt(d.pops[0], "cut", match)
		// Both steady clients may be connected just now. They then wait until their timeout, and no connect fails.
		for range 3 {
			visitors.Go(func() { _ = d.newClient(d.pops[0], serviceNamed("tcp")).try() })
		}
	}
	d.playFault("port shut", d.pops[0], shut, func() { d.network.Heal(d.t) })
}

// cutLinks cuts the first POP off from the POPs through which it reaches its apps.
func cutLinks(d *deployment) {
	cut := func() {
		d.begin("links fail", d.pops[0])
		d.network.Cut(d.t, []int{d.pops[0].machine}, []int{d.pops[1].machine, d.pops[2].machine})
		d.begin("cut off", d.pops[0])
	}
	d.playFault("cut off", d.pops[0], cut, func() { d.network.Heal(d.t) })
}

// writeWrongRows makes two valid changes that leave clients without service. The client that keeps its
// connection open takes the only place of tcp.
func writeWrongRows(d *deployment) {
	d.playFault("wrong row", nil, func() {
		d.run("service", "set", "tcp", "--max-connections", "1")
		d.run("client", "deny", "all", "--app", "http")
	}, func() {
		d.run("service", "set", "tcp", "--max-connections", "0")
		d.run("client", "forget", "all", "--app", "http")
	})
}

// playFault keeps a fault until a client at the first POP has failed for longer than status may take to warn.
// After the repair it waits until no POP has a warning.
func (d *deployment) playFault(event string, target *pop, cause, repair func()) {
	d.begin(event, target)
	cause()
	d.faultLasts.Store(true)
	d.clock.wait(time.Now(), fastTime)
	d.pace.slowDown()
	harness.Eventually(d.t, harness.WaitTimeout, func() error {
		for _, c := range d.pops[0].clients.clients {
			if since := c.failingSince.Load(); since != 0 && d.clock.since(time.Unix(0, since)) > warnWithin+2*time.Second {
				return nil
			}
		}
		return fmt.Errorf("%s: no client fails steadily", event)
	})
	for _, w := range d.pops[0].Status(d.t).Warnings {
		d.t.Log("  warning:", w.Text)
	}
	d.faultLasts.Store(false)
	repair()
	d.waitUntilNoWarnings()
	d.end()
}

// waitUntilNoWarnings ends the test if a POP still warns after endWithin.
func (d *deployment) waitUntilNoWarnings() {
	repaired := time.Now()
	for asked := repaired; ; asked = time.Now() {
		if err := d.checkNoWarnings(); err == nil {
			break
		} else if d.clock.between(repaired, asked) > endWithin {
			d.t.Fatalf("%s after the repair: %v", endWithin, err)
		}
		d.clock.wait(asked, time.Second)
	}
	d.t.Logf("  no warning %.0f s after the repair", time.Since(repaired).Seconds())
}

func (d *deployment) checkNoWarnings() error {
	for _, p := range d.pops {
		if st, err := harness.GetJSON[api.Status](p.POP, "status"); err != nil || len(st.Warnings) > 0 {
			return fmt.Errorf("%s warns: %+v, %v", p.name, st.Warnings, err)
		}
	}
	return nil
}

// scanHealthyMesh sends scanners to all ports for two minutes, from the address of the steady clients.
func scanHealthyMesh(d *deployment) {
	d.begin("scanners", nil)
	d.pace.slowDown()
	ctx, cancel := context.WithTimeout(d.t.Context(), 2*time.Minute)
	var scanners sync.WaitGroup
	defer scanners.Wait()
	defer cancel()
	for _, p := range d.pops {
		for _, port := range []string{"80", "443", "5432", "6379"} {
			scanners.Go(func() { scan(ctx, d.addr(p, port)) })
		}
		scanners.Go(func() { scan(ctx, harness.ReachableAddr(p.ListenAddr())) })
	}
	for harness.WaitUntil(ctx, time.Now().Add(time.Second)) {
		if err := d.checkNoWarnings(); err != nil {
			d.t.Fatal(err)
		}
	}
	d.end()
}

// scan visits an address as scanners do, until ctx ends.
func scan(ctx context.Context, addr string) {
	send := func(s string) func(net.Conn) { return func(c net.Conn) { io.WriteString(c, s) } }
	greet := func(config *tls.Config) func(net.Conn) {
		return func(c net.Conn) { _ = tls.Client(c, config).Handshake() }
	}
	visits := []func(net.Conn){
		send(""), send("\x00\xff\x13garbage"), send("\x16\x03\x01\x00\x01x"), send("GET /.env HTTP/1.1\r\nHost: scanner.example\r\n\r\n"),
		greet(&tls.Config{ServerName: "scanner.example"}), greet(&tls.Config{ServerName: filesName}), // it trusts no certificate
		greet(&tls.Config{ServerName: httpName, MinVersion: tls.VersionTLS10, MaxVersion: tls.VersionTLS10}),
	}
	for i := 0; harness.WaitUntil(ctx, time.Now().Add(mediumPause)); i++ {
		if c, err := net.DialTimeout("tcp", addr, time.Second); err == nil {
			_ = c.SetDeadline(time.Now().Add(100 * time.Millisecond))
			visits[i%len(visits)](c)
			c.Close()
		}
	}
}

// publishedPort is the listener of an app. While dead is set, it closes its connections without a byte.
// While hangs is set, its writes wait.
type publishedPort struct {
	net.Listener
	dead, hangs *atomic.Bool
}

func (l publishedPort) Accept() (net.Conn, error) {
	for {
		c, err := l.Listener.Accept()
		if err != nil {
			return nil, err
		}
		if !l.dead.Load() {
			return publishedConn{c, l.dead, l.hangs}, nil
		}
		c.Close()
	}
}

type publishedConn struct {
	net.Conn
	dead, hangs *atomic.Bool
}

func (c publishedConn) Write(b []byte) (int, error) {
	for c.hangs.Load() {
		harness.WaitUntil(context.Background(), time.Now().Add(mediumPause))
	}
	if c.dead.Load() {
		c.Close()
	}
	return c.Conn.Write(b)
}
