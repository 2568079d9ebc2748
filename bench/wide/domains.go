//go:build linux

package main

import (
	"context"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/edgeproxy/edgeproxy/bench/internal/figures"
	"github.com/edgeproxy/edgeproxy/bench/internal/hosts"
)

const (
	siteHost, otherHost = "www.site.test", "other.test"

	proxyCount      = 3
	maxDomains      = 10_000 // of a mesh
	visitsPerSecond = 500    // with which a POP goes through its domains after a start
)

// domainRound is a round with the proxies of one program.
type domainRound struct {
	*round
	proxies domainProxies
	ca      pebble
	changes int // so far
}

func measureDomains(ctx context.Context, r *round) error {
	r.size = min(r.size, maxDomains)
	certs, err := issueDomains(r.size - 2*repetitions) // the proxies order the others
	if err != nil {
		return err
	}
	all := []domainProxies{popMesh{edgeproxy, r.cfg.edgeproxy}, caddies{}}
	if r.cfg.before != "" {
		all = append(all, popMesh{before, r.cfg.before})
	}
	for _, proxies := range all {
		d := &domainRound{round: r, proxies: proxies}
		if err := errors.Join(d.measure(ctx, certs), d.ca.Stop(), r.stopAll()); err != nil {
			return err
		}
	}
	return nil
}

func (d *domainRound) measure(ctx context.Context, certs []issued) error {
	if err := d.start(ctx); err != nil {
		return err
	}
	if err := d.measureCosts(ctx, ", without domains"); err != nil {
		return err
	}
	if err := d.proxies.store(ctx, d.round, certs); err != nil {
		return err
	}
	if err := d.measureCosts(ctx, ""); err != nil {
		return err
	}
	if err := d.measureFlood(ctx); err != nil {
		return err
	}
	return d.visitDomains(ctx, len(certs))
}

func (d *domainRound) start(ctx context.Context) error {
	other, err := issue(x509.Certificate{DNSNames: []string{otherHost}}, nil, time.Hour)
	if err != nil {
		return err
	}
	if err := errors.Join(other.write(filepath.Join(d.certDir(), "other")), d.startBridge()); err != nil {
		return err
	}
	if err := d.ca.start(ctx, d.round); err != nil {
		return err
	}
	if err := d.proxies.start(ctx, d.round, d.ca.rootFile()); err != nil {
		return err
	}
	return d.awaitName(ctx, siteHost)
}

// measured is the proxy of the rows that are about one process.
func (d *domainRound) measured() *target { return d.targets[proxyCount-1] }

// measureCosts records the rows that exist with and without domains. suffix ends their names.
func (d *domainRound) measureCosts(ctx context.Context, suffix string) error {
	t, path := d.measured(), "/metrics"
	if t.isPOP() {
		path = "/ready"
	}
	if err := t.restart(ctx, path); err != nil {
		return err
	}
	visits := time.Duration(d.size) * time.Second / visitsPerSecond // meanwhile, Caddy cleans its storage
	hosts.Sleep(ctx, restWindow+visits*3/2)
	t.settle(ctx)
	began, window := t.cpu(), max(restWindow, time.Minute*time.Duration(d.size)/maxDomains) // a POP checks its rows once a minute
	d.record("a start"+suffix, "ms", t, milliseconds(began))
	hosts.Sleep(ctx, window)
	d.record("idle"+suffix, "ms/s", t, milliseconds(t.cpu()-began)/window.Seconds())
	d.record("own memory"+suffix, "MB", t, t.memory()/1024)

	orders := d.ca.orders()
	err := d.timeChange(ctx, "a new domain"+suffix, func(i int) error {
		name := fmt.Sprintf("shop.new%d.test", i)
		return inParallel(proxyCount, func(i int) error { return d.targets[i].handshake(ctx, name) })
	})
	if err != nil {
		return err
	}
	d.record("orders for a name at all proxies"+suffix, "orders", t, float64(d.ca.orders()-orders)/repetitions)
	return d.timeChange(ctx, "a new route"+suffix, func(i int) error { return d.proxies.changeRoute(ctx, d.round, i) })
}

// timeChange records the median CPU time of all proxies for a change. Each call of change gets another number.
func (d *domainRound) timeChange(ctx context.Context, name string, change func(i int) error) error {
	var spent []float64
	for range repetitions {
		d.changes++
		began := d.cpuOfAll()
		if err := change(d.changes); err != nil {
			return fmt.Errorf("%s, %s: %w", name, d.measured().name, err)
		}
		hosts.Sleep(ctx, time.Second) // a POP looks at its certificates once a second
		for _, t := range d.targets {
			t.settle(ctx)
		}
		spent = append(spent, milliseconds(d.cpuOfAll()-began))
	}
	d.record(name, "ms", d.measured(), figures.Median(spent))
	return nil
}

func (r *round) cpuOfAll() (sum time.Duration) {
	for _, t := range r.targets {
		sum += t.cpu()
	}
	return sum
}

// visitDomains makes a handshake for each of the n stored domains.
func (d *domainRound) visitDomains(ctx context.Context, n int) error {
	t, orders := d.measured(), d.ca.orders()
	began := t.cpu()
	if err := inParallel(n, func(i int) error { return t.handshake(ctx, domainName(i)) }); err != nil {
		return err
	}
	if d.ca.orders() != orders {
		return fmt.Errorf("%s has ordered a certificate that it had", t.name)
	}
	d.record("a domain's first handshake", "µs", t, 1e3*milliseconds(t.cpu()-began)/float64(n))
	hosts.Sleep(ctx, restWindow)
	d.record("own memory, after a handshake for each", "MB", t, t.memory()/1024)
	return nil
}

// measureFlood compares the handshakes of another site with and without a flood of random names. The two take turns.
func (d *domainRound) measureFlood(ctx context.Context) error {
	t := d.measured()
	var calm, flooded handshakes
	var strangers atomic.Int64
	for range turns {
		if err := calm.add(ctx, t); err != nil {
			return err
		}
		floodCtx, endFlood := context.WithCancel(ctx)
		var flood sync.WaitGroup
		for range 8 {
			flood.Go(func() {
				for ; floodCtx.Err() == nil; hosts.Sleep(floodCtx, 20*time.Millisecond) {
					_ = t.handshake(ctx, strings.ToLower(rand.Text())+".test") // the app refuses the name
					strangers.Add(1)
				}
			})
		}
		err := flooded.add(ctx, t)
		endFlood()
		flood.Wait()
		if err != nil {
			return err
		}
	}
	d.record("a random name", "µs", t, 1e3*milliseconds(flooded.cpu-calm.cpu)/float64(strangers.Load()))
	d.record("another site's handshake, with / without random names", "times", t, figures.Median(flooded.times)/figures.Median(calm.times))
	return nil
}

// handshakes are those for otherHost.
type handshakes struct {
	times []float64     // that each took, in ms
	cpu   time.Duration // of the proxy meanwhile
}

// add makes the handshakes of one turn.
func (h *handshakes) add(ctx context.Context, t *target) error {
	cpu := t.cpu()
	for range 30 {
		hosts.Sleep(ctx, 7*time.Millisecond)
		began := time.Now()
		if err := t.handshake(ctx, otherHost); err != nil {
			return err
		}
		h.times = append(h.times, milliseconds(time.Since(began)))
	}
	h.cpu += t.cpu() - cpu
	return nil
}

// awaitName waits until all proxies have a certificate for a name.
func (r *round) awaitName(ctx context.Context, name string) error {
	return inParallel(len(r.targets), func(i int) error {
		return hosts.Retry(ctx, func() error { return r.targets[i].handshake(ctx, name) })
	})
}

// handshake returns an error unless the proxy has a certificate for a name.
func (t *target) handshake(ctx context.Context, name string) error {
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	conn, err := t.round.dial(ctx, "tcp", t.ip+sitePort)
	if err != nil {
		return err
	}
	client := tls.Client(conn, &tls.Config{ServerName: name, InsecureSkipVerify: true, CurvePreferences: []tls.CurveID{tls.X25519}})
	defer client.Close()
	if err := client.HandshakeContext(ctx); err != nil {
		return fmt.Errorf("%s at %s: %w", name, t.name, err)
	}
	return client.ConnectionState().PeerCertificates[0].VerifyHostname(name)
}
