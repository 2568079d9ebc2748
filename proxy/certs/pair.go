package certs

import (
	"bytes"
	"crypto/ecdsa"
	"crypto/ed25519"
	"crypto/rsa"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"io"
	"os"
	"strings"
	"time"
)

const maxFileSize = 1 << 20 // a long chain has 10 KiB

// errOnlyCA is returned for the CA certificates that cert-manager and others store beside a
// certificate.
var errOnlyCA = errors.New("a CA certificate without a key")

// pair is a certificate with its key, as last read and as last loaded without an error.
type pair struct {
	file      string
	files     files
	hasKey    bool // the files contained a key, as far as is known
	loadedAt  time.Time
	loadError string       // why the last load failed; "" if it succeeded
	active    *certificate // the last that was loaded; nil if there is none
	valid     bool         // whether active was valid at the last check
	warnedAt  time.Time    // when its expiry was last logged
	missing   bool         // from the directory at the last scan
	spareFor  []string     // as in Ordered
}

// certificate is a certificate in use. It is immutable.
type certificate struct {
	file string
	cert tls.Certificate
}

// isUpToDate reports whether f was loaded and has not changed since. It returns false for files
// that failed to load or were so new that a later change might not show.
func (p *pair) isUpToDate(f files, now time.Time) bool {
	if p.loadError != "" || f.keyFile != p.files.keyFile || !isSameFile(f.certInfo, p.files.certInfo) || !isSameFile(f.keyInfo, p.files.keyInfo) {
		return false
	}
	return p.loadedAt.Sub(f.certInfo.ModTime()) >= stableAge && p.loadedAt.Sub(f.keyInfo.ModTime()) >= stableAge
}

// load reads the files. It returns true if active has changed. If reading fails, it keeps active
// and sets loadError, except for a CA certificate without a key, which is no error.
func (p *pair) load(f files, now time.Time) (changed bool) {
	p.files, p.loadedAt, p.loadError = f, now, ""
	cert, err := readPair(f)
	p.hasKey = err == nil || f.keyFile != f.file
	if errors.Is(err, errOnlyCA) {
		return false
	}
	if err != nil {
		p.loadError = err.Error()
		return false
	}
	if p.active != nil && bytes.Equal(bytes.Join(p.active.cert.Certificate, nil), bytes.Join(cert.Certificate, nil)) {
		return false
	}
	p.active, p.warnedAt = &certificate{file: p.file, cert: cert}, time.Time{}
	return true
}

// problems returns the current problems of the pair.
func (p *pair) problems(now time.Time) (all []Problem) {
	add := func(file, format string, args ...any) {
		all = append(all, Problem{File: file, Message: fmt.Sprintf(format, args...)})
	}
	switch {
	case p.loadError != "" && p.active != nil:
		add(p.file, "%s; the previous certificate stays in use", p.loadError)
	case p.loadError != "":
		add(p.file, "%s", p.loadError)
	}
	if p.active != nil {
		leaf := p.active.cert.Leaf
		if now.After(leaf.NotAfter) {
			add(p.file, "expired on %s; it is still served", leaf.NotAfter.UTC().Format(time.DateTime))
		}
		if now.Before(leaf.NotBefore) {
			add(p.file, "not valid before %s; it is served anyway", leaf.NotBefore.UTC().Format(time.DateTime))
		}
	}
	if p.files.keyInfo != nil && p.files.keyInfo.Mode().Perm()&0o004 != 0 && p.active != nil && p.hasKey {
		add(p.files.keyFile, "every user can read this key: chmod o-r")
	}
	return all
}

func (c *certificate) isValid(now time.Time) bool {
	return !now.Before(c.cert.Leaf.NotBefore) && !now.After(c.cert.Leaf.NotAfter)
}

func (c *certificate) algorithm() string {
	switch key := c.cert.Leaf.PublicKey.(type) {
	case *ecdsa.PublicKey:
		return "ECDSA " + key.Curve.Params().Name
	case *rsa.PublicKey:
		return fmt.Sprintf("RSA %d", key.N.BitLen())
	case ed25519.PublicKey:
		return "Ed25519"
	}
	return "unknown"
}

// readPair reads and parses a certificate, its chain and its key. It refuses a key with a passphrase and
// a certificate without a DNS name, and returns errOnlyCA for a CA certificate without a key.
func readPair(f files) (none tls.Certificate, err error) {
	if f.keyOnly {
		return none, errors.New("a key without certificate: put its .crt or .pem beside it")
	}
	cert, err := readPEM(f.certPath)
	if err != nil {
		return none, err
	}
	key := cert
	if f.keyPath != f.certPath {
		if key, err = readPEM(f.keyPath); err != nil {
			return none, fmt.Errorf("its key %s: %w", f.keyFile, err)
		}
	}
	switch {
	case !bytes.Contains(cert, []byte("-----BEGIN CERTIFICATE-----")):
		return none, errors.New("no certificate in it")
	case bytes.Contains(key, []byte("ENCRYPTED")):
		return none, fmt.Errorf("the key in %s has a passphrase: store it without one", f.keyFile)
	case f.keyPath == f.certPath && isOnlyCA(cert):
		return none, errOnlyCA
	case !bytes.Contains(key, []byte(" PRIVATE KEY-----")) && !bytes.Contains(key, []byte("BEGIN PRIVATE KEY-----")):
		return none, fmt.Errorf("no private key in %s: put it there, or beside it in a file that ends in .key", f.keyFile)
	}
	pair, err := tls.X509KeyPair(cert, key)
	if err != nil {
		return none, errors.New(strings.TrimPrefix(err.Error(), "tls: "))
	}
	if len(pair.Leaf.DNSNames) == 0 {
		return none, errors.New("the certificate has no DNS name (subjectAltName), so no client would accept it")
	}
	return pair, nil
}

// isOnlyCA reports whether a file has the certificate of a CA but no key. Such a file is not meant
// to be served.
func isOnlyCA(cert []byte) bool {
	if bytes.Contains(cert, []byte("PRIVATE KEY-----")) {
		return false
	}
	block, _ := pem.Decode(cert)
	leaf, err := x509.ParseCertificate(block.Bytes) // readPEM has checked that there is a block
	return err == nil && leaf.IsCA && len(leaf.DNSNames) == 0
}

// readPEM reads a PEM file. It returns an error if a block is incomplete, as after a partial write
// or on a full disk. pem.Decode would skip such a block.
func readPEM(path string) ([]byte, error) {
	info, err := os.Stat(path)
	if err != nil {
		return nil, withoutPath(err)
	}
	if !info.Mode().IsRegular() {
		return nil, errors.New("not a regular file") // opening a pipe would block
	}
	f, err := os.Open(path)
	if err != nil {
		return nil, withoutPath(err)
	}
	defer f.Close()
	b, err := io.ReadAll(io.LimitReader(f, maxFileSize+1))
	if err != nil {
		return nil, withoutPath(err)
	}
	if len(b) > maxFileSize {
		return nil, fmt.Errorf("longer than %d bytes", maxFileSize)
	}
	blocks := 0
	for rest := b; ; blocks++ {
		var block *pem.Block
		if block, rest = pem.Decode(rest); block == nil {
			break
		}
	}
	if begun := bytes.Count(b, []byte("-----BEGIN ")); begun != blocks || blocks == 0 {
		return nil, fmt.Errorf("half-written or not PEM: %d of %d blocks are complete", blocks, begun)
	}
	return b, nil
}

// withoutPath removes the path from an error that is shown beside it.
func withoutPath(err error) error {
	var path *os.PathError
	if errors.As(err, &path) {
		return fmt.Errorf("%s: %w", path.Op, path.Err)
	}
	return err
}
