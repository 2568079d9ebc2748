package acme

import (
	"crypto"
	"crypto/tls"
	"encoding/pem"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/edgeproxy/edgeproxy/mesh"
)

// This file decrypts the private keys of custom domains when they are needed, and shares them with new POPs.

// trustedAfter is the number of copies that a POP decrypts at its start, before it trusts the others. A POP on a new
// machine can decrypt none, and must delete them all to get new ones. So after one failure, it trusts no copy.
const trustedAfter = 20

// domainKeys has the certificates of the custom domains that have had a handshake. It is safe for concurrent use.
type domainKeys struct {
	mu         sync.Mutex
	opened     map[string]openedDomain // by name
	unreadable map[string]bool         // fingerprints of the keys whose copy this POP cannot decrypt
}

type openedDomain struct {
	chain    string
	key      crypto.PrivateKey
	notAfter time.Time
}

// certificate decodes the chain, which the row has anyway. That takes microseconds, and thousands of decoded chains would take much memory.
func (d openedDomain) certificate() *tls.Certificate {
	cert := &tls.Certificate{PrivateKey: d.key}
	for block, rest := pem.Decode([]byte(d.chain)); block != nil; block, rest = pem.Decode(rest) {
		if block.Type == "CERTIFICATE" {
			cert.Certificate = append(cert.Certificate, block.Bytes)
		}
	}
	return cert
}

// DomainCertificate returns the valid certificate of a custom domain, or nil. If this POP lacks the key of a new
// certificate, it returns the one before.
func (m *Manager) DomainCertificate(name string) *tls.Certificate {
	snap := m.mesh.Snapshot()
	if snap == nil {
		return nil
	}
	row := snap.Certs.Get(name)
	if row == nil {
		return nil
	}
	keys := &m.domainKeys
	keys.mu.Lock()
	d := keys.opened[name]
	keys.mu.Unlock()
	if d.chain != row.Chain {
		if c, ok := m.openDomain(m.held.sealedCert(row.Chain, snap.Certs)); ok {
			d = openedDomain{row.Chain, c.cert.PrivateKey, c.leaf.NotAfter}
			keys.mu.Lock()
			keys.opened[name] = d
			keys.mu.Unlock()
		}
	}
	if !m.mesh.Now().Before(d.notAfter) {
		return nil
	}
	return d.certificate()
}

// openDomain decrypts the key of a domain's certificate. It returns false if this POP has no copy that it can read.
func (m *Manager) openDomain(c heldCert) (_ heldCert, ok bool) {
	if c.sealed == "" || m.own == nil {
		return c, false
	}
	opened, err := m.held.unseal(c)
	if err != nil {
		m.domainKeys.mu.Lock()
		defer m.domainKeys.mu.Unlock()
		m.domainKeys.unreadable[c.key], c.isUnreadable = true, true
		return c, false
	}
	return opened, true
}

func (k *domainKeys) forget(name string) {
	k.mu.Lock()
	defer k.mu.Unlock()
	delete(k.opened, name)
}

// takeUnreadable returns the fingerprints that openDomain has noted since the last call.
func (k *domainKeys) takeUnreadable() []string {
	k.mu.Lock()
	defer k.mu.Unlock()
	defer clear(k.unreadable)
	return slices.Collect(maps.Keys(k.unreadable))
}

// shareDomainKey adds the copies of a domain's key that this POP has to make.
func (m *Manager) shareDomainKey(p Picture, c heldCert, copies map[mesh.CertKey]string) {
	if c.sealed == "" {
		return
	}
	lacking := p.popsToGetKey(m.cfg.Node, c.key)
	isTrusted := m.domains.readableCopies >= trustedAfter && !m.domains.hadUnreadableCopy
	if len(lacking) == 0 && isTrusted {
		return
	}
	opened, ok := m.openDomain(c)
	if !ok {
		m.domains.hadUnreadableCopy = true
		return
	}
	m.domains.readableCopies++
	m.addCopies(p, opened, lacking, copies)
}
