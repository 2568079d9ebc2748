package acme

import (
	"cmp"
	"crypto/sha256"
	"crypto/tls"
	"crypto/x509"
	"encoding/base64"
	"encoding/hex"
	"encoding/pem"
	"errors"
	"strings"
	"sync"
	"time"

	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/node/internal/certs/certstore"
	"github.com/rs/zerolog"
)

// held decrypts the private keys of the services' certificates, and puts the certificates into the store. It leaves out
// the rows of custom domains.
type held struct {
	self  string
	own   Identity
	store *certstore.Store
	log   zerolog.Logger

	mu       sync.Mutex
	state    *heldState
	services []mesh.Service // of the last snapshot
	certs    mesh.Certs     // of the last snapshot
}

// heldState is the result of reading the rows of the services' certificates. It is immutable.
type heldState struct {
	until  time.Time // the first end of a certificate in the store
	names  *serviceNames
	rows   []mesh.Cert
	chains map[string]heldCert // by the chain in PEM; without invalid chains
	keys   map[string]bool     // the fingerprints of chains

	needed                []neededCert
	neededIDs, coveredIDs map[string]bool // the rows of needed, and of the services that their wildcards serve
}

// heldCert is a certificate with what this POP has of its private key. The zero value is no certificate.
type heldCert struct {
	chain  string // PEM
	leaf   *x509.Certificate
	key    string          // fingerprint of the public key
	sealed string          // this POP's copy of the private key; "" if it has none
	der    []byte          // the private key, PKCS #8; nil until a copy is decrypted
	cert   tls.Certificate // set with der

	isUnreadable bool // this POP has failed to decrypt sealed
}

func (c heldCert) isValid(now time.Time) bool { return c.leaf != nil && now.Before(c.leaf.NotAfter) }

// lacksKey reports whether there is a certificate that this POP cannot serve.
func (c heldCert) lacksKey() bool {
	return c.leaf != nil && c.der == nil && (c.sealed == "" || c.isUnreadable)
}

// load brings the store up to date with a snapshot. It is cheap if only custom domains or other tables have changed.
func (h *held) load(snap *mesh.Snapshot, now time.Time) *heldState {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.state == nil {
		h.state = &heldState{}
	}
	if !now.Before(h.state.until) || h.differsLocked(snap) {
		h.state = h.readLocked(snap, now)
	}
	h.services, h.certs = snap.Services, snap.Certs
	return h.state
}

// differsLocked reports whether the services or their certificates have changed since the last snapshot.
func (h *held) differsLocked(snap *mesh.Snapshot) bool {
	if !mesh.SameSlice(snap.Services, h.services) {
		return true
	}
	for old, row := range snap.Certs.Since(h.certs) {
		if !h.state.names.isDomainRow(cmp.Or(row, old)) {
			return true
		}
	}
	for key := range snap.Certs.KeysSince(h.certs) {
		if h.state.keys[key] {
			return true
		}
	}
	return false
}

func (h *held) readLocked(snap *mesh.Snapshot, now time.Time) *heldState {
	next := &heldState{until: now.Add(time.Hour), names: newServiceNames(snap.Services), chains: map[string]heldCert{}, keys: map[string]bool{}}
	for row := range snap.Certs.All() {
		if !next.names.isDomainRow(row) {
			next.rows = append(next.rows, *row)
		}
	}
	next.setNeeded(shareWildcards(neededCerts(snap), next.rows, now))
	var ordered []certstore.Ordered
	for _, row := range next.rows {
		for _, chain := range []string{row.Chain, row.Orders.Previous} {
			c := h.openLocked(chain, snap.Certs)
			if c.leaf == nil {
				continue
			}
			next.chains[chain], next.keys[c.key] = c, true
			if c.der == nil {
				continue
			}
			o := certstore.Ordered{Name: "acme " + strings.Join(c.leaf.DNSNames, ","), Cert: c.cert}
			valid := c.isValid(now)
			if chain != row.Chain || !next.needs(row) {
				if o.SpareFor = servedNames(c.leaf, snap); len(o.SpareFor) == 0 || !valid {
					continue
				}
			}
			ordered = append(ordered, o)
			if valid {
				next.until = earliest(next.until, c.leaf.NotAfter)
			}
		}
	}
	h.store.SetOrdered(ordered)
	return next
}

// openLocked parses a chain and decrypts its private key, unless that was done before. A key that is in memory
// stays there when its copy is deleted.
func (h *held) openLocked(chain string, certs mesh.Certs) heldCert {
	if c, isKnown := h.state.chains[chain]; isKnown {
		if sealed, _ := certs.Sealed(mesh.CertKey{Key: c.key, POP: h.self}); c.der != nil || sealed == c.sealed {
			return c
		}
	}
	c := h.sealedCert(chain, certs)
	if c.sealed == "" || h.own == nil {
		c.isUnreadable = true
		return c
	}
	opened, err := h.unseal(c)
	if err != nil {
		h.log.Info().Err(err).Strs("names", c.leaf.DNSNames).Msg("cannot decrypt the private key of a certificate, waiting for another POP to send it again")
		c.isUnreadable = true
		return c
	}
	return opened
}

// sealedCert returns a chain with this POP's copy of its key, which it does not decrypt. It returns the zero value for an invalid chain.
func (h *held) sealedCert(chain string, certs mesh.Certs) heldCert {
	leaf, err := parseLeaf(chain)
	if err != nil {
		return heldCert{}
	}
	c := heldCert{chain: chain, leaf: leaf, key: fingerprint(leaf)}
	c.sealed, _ = certs.Sealed(mesh.CertKey{Key: c.key, POP: h.self})
	return c
}

// unseal decrypts the private key of a certificate.
func (h *held) unseal(c heldCert) (heldCert, error) {
	data, err := base64.StdEncoding.DecodeString(c.sealed)
	if err == nil {
		data, err = h.own.Unseal(data)
	}
	if err != nil {
		return heldCert{}, err
	}
	return newHeldCert(c.chain, data)
}

func (s *heldState) setNeeded(needed []neededCert) {
	s.needed, s.neededIDs, s.coveredIDs = needed, map[string]bool{}, map[string]bool{}
	for _, w := range needed {
		s.neededIDs[mesh.CertID(w.names)] = true
		for _, c := range w.covered {
			s.coveredIDs[mesh.CertID(c.names)] = true
		}
	}
}

// needs reports whether a service has exactly the names of a row.
func (s *heldState) needs(row mesh.Cert) bool { return s.neededIDs[row.ID] }

// covers reports whether a row is that of a service which a wildcard serves.
func (s *heldState) covers(row mesh.Cert) bool { return s.coveredIDs[row.ID] }

// newHeldCert joins a chain and its private key.
func newHeldCert(chain string, der []byte) (heldCert, error) {
	cert, err := tls.X509KeyPair([]byte(chain), pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: der}))
	if err != nil {
		return heldCert{}, err
	}
	return heldCert{chain: chain, leaf: cert.Leaf, key: fingerprint(cert.Leaf), der: der, cert: cert}, nil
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
