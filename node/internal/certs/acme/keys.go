package acme

import (
	"context"
	"encoding/base64"
	"maps"
	"slices"

	"github.com/edgeproxy/edgeproxy/gossip/identity"
	"github.com/edgeproxy/edgeproxy/mesh"
)

// shareKeys encrypts the private keys that this POP has for the POPs that have no copy, such as a new one. If
// several POPs could do that, only one of them does. If this POP cannot decrypt its own copy, it deletes the
// copy once, so that another POP makes a new one.
func (m *Manager) shareKeys(ctx context.Context, p Picture, state *heldState) {
	change := Change{Keys: map[mesh.CertKey]string{}}
	for _, c := range state.chains {
		if c.der != nil {
			m.addCopies(p, c, p.popsToGetKey(m.cfg.Node, c.key), change.Keys)
		} else if c.sealed != "" {
			m.deleteOwnCopy(c.key, &change)
		}
	}
	m.writeKeys(ctx, change) // the next step tries again
}

// popsToGetKey returns the POPs without a copy of a key, unless another POP is to make these.
func (p *Picture) popsToGetKey(self, key string) []string {
	lacking := slices.DeleteFunc(slices.Collect(maps.Keys(p.Keys)), func(pop string) bool { return p.hasCopy(pop, key) })
	if len(lacking) == 0 {
		return nil
	}
	able := slices.DeleteFunc(slices.Clone(p.Alive), func(pop string) bool { return !p.hasCopy(pop, key) })
	if len(able) > 0 && rankPOPs(key, able)[0] != self {
		return nil
	}
	return lacking
}

func (m *Manager) addCopies(p Picture, c heldCert, pops []string, into map[mesh.CertKey]string) {
	for _, pop := range pops {
		if err := p.addCopy(c, pop, into); err != nil && !m.invalidPublicKeys[pop] {
			m.log.Error().Err(err).Str("pop", pop).Msg("cannot encrypt the private keys of certificates for another POP")
			m.invalidPublicKeys[pop] = true
		}
	}
}

// deleteOwnCopy adds the removal of a copy that this POP cannot decrypt, unless it has removed one of that key before.
func (m *Manager) deleteOwnCopy(key string, change *Change) {
	if !m.deletedCopies[key] {
		change.DeletedKeys = append(change.DeletedKeys, mesh.CertKey{Key: key, POP: m.cfg.Node})
		change.unreadable = append(change.unreadable, key)
	}
}

// writeKeys writes new and deleted copies, with the deleted rows that they belong to. It returns false if that fails.
func (m *Manager) writeKeys(ctx context.Context, change Change) bool {
	if len(change.Keys)+len(change.DeletedKeys)+len(change.DeletedCerts) == 0 {
		return true
	}
	if m.write(ctx, change) != nil {
		return false
	}
	for _, key := range change.unreadable {
		m.deletedCopies[key] = true
	}
	return true
}

// hasCopy reports whether a POP that is not forgotten has a copy of the private key with this fingerprint.
func (p *Picture) hasCopy(pop, key string) bool {
	_, ok := p.Snapshot.Certs.Sealed(mesh.CertKey{Key: key, POP: pop})
	return ok && p.Keys[pop] != nil
}

// addCopy encrypts a private key for a POP and adds the copy to into.
func (p *Picture) addCopy(c heldCert, pop string, into map[mesh.CertKey]string) error {
	sealed, err := identity.Seal(p.Keys[pop], c.der)
	if err == nil {
		into[mesh.CertKey{Key: c.key, POP: pop}] = base64.StdEncoding.EncodeToString(sealed)
	}
	return err
}

// keyCopies returns the rows with the private key of a chain.
func (p *Picture) keyCopies(chain string) []mesh.CertKey {
	leaf, err := parseLeaf(chain)
	if err != nil {
		return nil
	}
	return p.Snapshot.Certs.Copies(fingerprint(leaf))
}

// deletion returns the change that removes a row with its private keys.
func (p *Picture) deletion(row mesh.Cert) (change Change) {
	change.delete(*p, row)
	return change
}
