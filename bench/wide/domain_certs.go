//go:build linux

package main

import (
	"bytes"
	"context"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"time"

	"github.com/edgeproxy/edgeproxy/bench/internal/hosts"
	"golang.org/x/sync/errgroup"
)

func domainName(i int) string { return fmt.Sprintf("shop.customer%d.test", i) }

// issued is a certificate with a P-384 key.
type issued struct {
	leaf  *x509.Certificate
	key   *ecdsa.PrivateKey
	chain []byte // PEM
}

// issue signs a certificate for 90 days. Without a parent it signs itself. An extension makes it about as large as those of Let's Encrypt.
func issue(template x509.Certificate, parent *issued, age time.Duration) (c issued, err error) {
	const padding = 550
	template.NotBefore = time.Now().Add(-age)
	template.NotAfter = template.NotBefore.AddDate(0, 0, 90)
	template.ExtraExtensions = []pkix.Extension{{Id: []int{2, 999}, Value: make([]byte, padding)}}
	if c.key, err = ecdsa.GenerateKey(elliptic.P384(), rand.Reader); err != nil {
		return c, err
	}
	if parent == nil {
		parent = &issued{leaf: &template, key: c.key}
	}
	der, err := x509.CreateCertificate(rand.Reader, &template, parent.leaf, c.key.Public(), parent.key)
	if err != nil {
		return c, err
	}
	c.chain = append(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der}), parent.chain...)
	c.leaf, err = x509.ParseCertificate(der)
	return c, err
}

// issueDomains returns the certificates of n domains, which are 1 to 50 days old. None is due for renewal.
func issueDomains(n int) ([]issued, error) {
	const day = 24 * time.Hour
	intermediate, err := issue(x509.Certificate{Subject: pkix.Name{CommonName: "bench"}, IsCA: true, BasicConstraintsValid: true}, nil, 60*day)
	if err != nil {
		return nil, err
	}
	all := make([]issued, n)
	return all, inParallel(n, func(i int) (err error) {
		all[i], err = issue(x509.Certificate{DNSNames: []string{domainName(i)}}, &intermediate, day+49*day/time.Duration(n)*time.Duration(i))
		return err
	})
}

// inParallel calls do with the numbers below n, four at a time.
func inParallel(n int, do func(i int) error) error {
	var group errgroup.Group
	group.SetLimit(4)
	for i := range n {
		group.Go(func() error { return do(i) })
	}
	return group.Wait()
}

// write writes the chain to base.crt, and the key to base.key.
func (c issued) write(base string) error {
	der, err := x509.MarshalPKCS8PrivateKey(c.key)
	key := pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: der})
	return errors.Join(err, os.MkdirAll(filepath.Dir(base), 0o700), os.WriteFile(base+".crt", c.chain, 0o600), os.WriteFile(base+".key", key, 0o600))
}

const (
	pebbleAddr = bridgeIP + ":14000"
	directory  = "https://" + pebbleAddr + "/dir"
)

// pebble is the certificate authority. It accepts each challenge without a check.
type pebble struct{ hosts.Group }

func (p *pebble) start(ctx context.Context, r *round) error {
	p.Dir = filepath.Join(r.dir, "pebble")
	own, err := issue(x509.Certificate{IPAddresses: []net.IP{net.ParseIP(bridgeIP)}}, nil, time.Hour)
	if err != nil {
		return err
	}
	const config = `{"pebble": {"listenAddress": "` + pebbleAddr + `", "certificate": "own.crt", "privateKey": "own.key", "certificateValidityPeriod": 7776000}}`
	if err := errors.Join(own.write(filepath.Join(p.Dir, "own")), os.WriteFile(filepath.Join(p.Dir, "config"), []byte(config), 0o600)); err != nil {
		return err
	}
	cmd := exec.Command("pebble", "-config", "config")
	cmd.Dir, cmd.Env = p.Dir, []string{"PEBBLE_VA_NOSLEEP=1", "PEBBLE_VA_ALWAYS_VALID=1", "PEBBLE_WFE_NONCEREJECT=0"}
	if err := p.Start(r.host, cmd); err != nil {
		return fmt.Errorf("%w; install Debian's pebble", err)
	}
	return hosts.Retry(ctx, func() error {
		conn, err := r.dial(ctx, "tcp", pebbleAddr)
		if err != nil {
			return err
		}
		return conn.Close()
	})
}

// rootFile returns the file by which a client trusts the directory.
func (p *pebble) rootFile() string { return filepath.Join(p.Dir, "own.crt") }

// orders returns the number of orders so far.
func (p *pebble) orders() int {
	log, _ := os.ReadFile(filepath.Join(p.Dir, "pebble-0.log")) // without it, a new domain has no order, which is an error
	return bytes.Count(log, []byte("Added order"))
}
