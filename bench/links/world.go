//go:build linux

package main

import (
	"cmp"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"net"
	"os"
	"path/filepath"
	"time"
)

const (
	shortRoundTrip = 10 * time.Millisecond
	longRoundTrip  = 100 * time.Millisecond
	appAddr        = "127.0.0.1:3000"
	siteName       = "bench.test"
)

// world is the hosts, their lines and the app.
type world struct {
	cfg                config
	dir                string
	visitor, near, far *host
	long               *line // between near and far
	lastPort           int
}

func newWorld(cfg config, dir string) (*world, error) {
	w := &world{cfg: cfg, dir: dir, lastPort: 4000}
	var errs [4]error
	w.visitor, errs[0] = newHost("192.0.2.1")
	w.near, errs[1] = newHost("192.0.2.2")
	w.far, errs[2] = newHost("192.0.2.3")
	if err := cmp.Or(errs[:]...); err != nil {
		return nil, err
	}
	congestion := "cubic" // the default of Linux, whatever this machine has
	if cfg.noBBR {
		congestion = "lock cubic"
	}
	var ends [4]int
	ends[0], errs[0] = w.visitor.addInterface("short", w.near.addr, congestion)
	ends[1], errs[1] = w.near.addInterface("short", w.visitor.addr, congestion)
	ends[2], errs[2] = w.near.addInterface("long", w.far.addr, congestion)
	ends[3], errs[3] = w.far.addInterface("long", w.near.addr, congestion)
	if err := cmp.Or(errs[:]...); err != nil {
		return nil, err
	}
	for _, addr := range []string{"127.0.0.1", w.far.addr} { // for the measure on loopback
		if err := w.far.shell("ip route flush table local " + addr + "; ip route add local " + addr + " dev lo congctl " + congestion); err != nil {
			return nil, err
		}
	}
	newLine(ends[0], ends[1], quality{roundTrip: shortRoundTrip, mbit: 1000})
	w.long = newLine(ends[2], ends[3], quality{roundTrip: longRoundTrip, mbit: 1000})
	return w, errors.Join(w.writeCertificate(), w.far.do(func() error {
		ln, err := net.Listen("tcp", appAddr)
		if err == nil {
			go serveApp(ln)
		}
		return err
	}))
}

func (w *world) newPort() int {
	w.lastPort++
	return w.lastPort
}

func (w *world) certFile() string { return filepath.Join(w.dir, "certs", "site.pem") }

// writeCertificate writes a self-signed certificate with its key.
func (w *world) writeCertificate() error {
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		return err
	}
	template := &x509.Certificate{DNSNames: []string{siteName}, NotBefore: time.Now().Add(-time.Hour), NotAfter: time.Now().AddDate(0, 3, 0)}
	template.Subject.CommonName = siteName
	cert, certErr := x509.CreateCertificate(rand.Reader, template, template, key.Public(), key)
	private, keyErr := x509.MarshalPKCS8PrivateKey(key)
	text := append(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: cert}), pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: private})...)
	return errors.Join(certErr, keyErr, os.Mkdir(filepath.Dir(w.certFile()), 0o700), os.WriteFile(w.certFile(), text, 0o600))
}
