package certstore

import (
	"bytes"
	"crypto/ecdsa"
	"crypto/ed25519"
	"crypto/rsa"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"slices"
	"time"

	"github.com/edgeproxy/edgeproxy/internal/human"
	"github.com/edgeproxy/edgeproxy/internal/loops"
)

// pair is a certificate with its key, as last read and as last loaded without an error.
type pair struct {
	file      string
	keyFile   *file          // of the last load; nil if it failed
	loadError string         // why the last load failed; "" if it succeeded
	active    *certificate   // the last that was loaded; nil if there is none
	valid     bool           // whether active was valid at the last check
	partial   bool           // the chain of active seems to lack a certificate
	warning   loops.Throttle // of its expiry
	missing   bool           // from the directory at the last scan
	spareFor  []string       // as in Ordered
}

// certificate is a certificate in use. It is immutable.
type certificate struct {
	file string
	cert tls.Certificate
}

// load takes the certificate that the file has now. It returns true if active has changed. If the file
// cannot be used, it keeps active and sets loadError.
func (p *pair) load(c candidate) (changed bool) {
	p.keyFile, p.loadError = c.keyFile, ""
	if c.err != nil {
		p.loadError = c.err.Error()
		return false
	}
	if p.active != nil && slices.EqualFunc(p.active.cert.Certificate, c.cert.Certificate, bytes.Equal) {
		return false
	}
	p.active, p.warning = &certificate{file: p.file, cert: c.cert}, loops.Throttle{}
	p.partial = lacksIssuer(c.cert, x509.SystemCertPool)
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
			add(p.file, "the certificate expired on %s; it is still served", human.Time(leaf.NotAfter))
		}
		if now.Before(leaf.NotBefore) {
			add(p.file, "the certificate is not valid before %s; it is served anyway", human.Time(leaf.NotBefore))
		}
	}
	if p.partial {
		add(p.file, "the chain lacks an intermediate certificate, so many clients refuse it: use fullchain.pem, or append a private root")
	}
	if p.keyFile != nil && p.keyFile.info.Mode().Perm()&0o004 != 0 {
		add(p.keyFile.name, "every user can read this private key: run chmod o-r on the file")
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
