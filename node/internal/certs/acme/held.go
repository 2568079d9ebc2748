package acme

import (
	"crypto/sha256"
	"crypto/tls"
	"crypto/x509"
	"encoding/base64"
	"encoding/hex"
	"encoding/pem"
	"errors"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/node/internal/certs/certstore"
	"github.com/rs/zerolog"
)

// held decrypts the private keys of the certificates in the rows, and puts the certificates into the store.
type held struct {
	self  string
	own   Identity
	store *certstore.Store
	log   zerolog.Logger

	mu    sync.Mutex
	state *heldState
}

// heldState is the result of reading one snapshot. It is immutable.
type heldState struct {
	snapshot *mesh.Snapshot
	until    time.Time // the first end of a certificate in the store
	needed   []neededCert
	chains   map[string]heldCert // by the chain in PEM; without invalid chains
}

// heldCert is a certificate with what this POP has of its private key. The zero value is no certificate.
type heldCert struct {
	leaf   *x509.Certificate
	key    string          // fingerprint of the public key
	sealed string          // this POP's copy of the private key; "" if it has none
	der    []byte          // the private key, PKCS #8; nil without a copy that can be decrypted
	cert   tls.Certificate // set with der
}

// load brings the store up to date with a snapshot.
func (h *held) load(snap *mesh.Snapshot, now time.Time) *heldState {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.state == nil {
		h.state = &heldState{}
	}
	if h.state.snapshot == snap && now.Before(h.state.until) {
		return h.state
	}
	next := &heldState{snapshot: snap, until: now.Add(time.Hour), needed: shareWildcards(neededCerts(snap), snap, now), chains: map[string]heldCert{}}
	var ordered []certstore.Ordered
	for _, row := range snap.Certs {
		for _, chain := range []string{row.Chain, row.Orders.Previous} {
			c, err := h.open(chain, snap)
			if err != nil {
				continue
			}
			next.chains[chain] = c
			if c.der == nil {
				continue
			}
			o := certstore.Ordered{Name: "acme " + strings.Join(c.leaf.DNSNames, ","), Cert: c.cert}
			valid := now.Before(c.leaf.NotAfter)
			if chain != row.Chain || !next.needs(row) {
				if o.SpareFor = servedNames(c.leaf, snap); len(o.SpareFor) == 0 || !valid {
					continue
				}
			}
			if ordered = append(ordered, o); valid && c.leaf.NotAfter.Before(next.until) {
				next.until = c.leaf.NotAfter
			}
		}
	}
	h.store.SetOrdered(ordered)
	h.state = next
	return next
}

// open parses a chain and decrypts its private key, unless that was done before. A key that is in memory
// stays there when its copy is deleted. The caller holds mu.
func (h *held) open(chain string, snap *mesh.Snapshot) (c heldCert, err error) {
	c, known := h.state.chains[chain]
	if !known {
		if c.leaf, err = parseLeaf(chain); err != nil {
			return c, err
		}
		c.key = fingerprint(c.leaf)
	}
	sealed := snap.CertKeys[mesh.CertKey{Key: c.key, POP: h.self}]
	if c.der != nil || sealed == c.sealed {
		return c, nil
	}
	if c.sealed = sealed; sealed == "" || h.own == nil {
		return c, nil
	}
	data, err := base64.StdEncoding.DecodeString(sealed)
	if err == nil {
		data, err = h.own.Unseal(data)
	}
	var opened heldCert
	if err == nil {
		opened, err = newHeldCert(chain, data)
	}
	if err != nil {
		h.log.Info().Err(err).Strs("names", c.leaf.DNSNames).Msg("cannot decrypt the private key of a certificate, waiting for another POP to send it again")
		return c, nil
	}
	return opened, nil
}

// needs reports whether a service has exactly the names of a row.
func (s *heldState) needs(row mesh.Cert) bool {
	return slices.ContainsFunc(s.needed, func(w neededCert) bool { return slices.Equal(w.names, row.Names) })
}

// covers reports whether a row is that of a service which a wildcard serves.
func (s *heldState) covers(row mesh.Cert) bool {
	isOfRow := func(c neededCert) bool { return slices.Equal(c.names, row.Names) }
	return slices.ContainsFunc(s.needed, func(w neededCert) bool { return slices.ContainsFunc(w.covered, isOfRow) })
}

// newHeldCert joins a chain and its private key.
func newHeldCert(chain string, der []byte) (heldCert, error) {
	cert, err := tls.X509KeyPair([]byte(chain), pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: der}))
	if err != nil {
		return heldCert{}, err
	}
	return heldCert{leaf: cert.Leaf, key: fingerprint(cert.Leaf), der: der, cert: cert}, nil
}

// parseLeaf returns the server's own certificate of a chain.
func parseLeaf(chain string) (*x509.Certificate, error) {
	block, _ := pem.Decode([]byte(chain))
	if block == nil {
		return nil, errors.New("the certificate chain has no PEM certificate")
	}
	return x509.ParseCertificate(block.Bytes)
}

// fingerprint returns a hash of the certificate's public key. It identifies the rows with the private
// key.
func fingerprint(cert *x509.Certificate) string {
	sum := sha256.Sum256(cert.RawSubjectPublicKeyInfo)
	return hex.EncodeToString(sum[:16])
}

// lifetime returns the time for which a certificate is valid.
func lifetime(leaf *x509.Certificate) time.Duration { return leaf.NotAfter.Sub(leaf.NotBefore) }
