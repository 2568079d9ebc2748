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
		if c.der == nil {
			if c.sealed != "" && !m.deletedCopies[c.key] {
				change.DeletedKeys = append(change.DeletedKeys, mesh.CertKey{Key: c.key, POP: m.cfg.Node})
			}
			continue
		}
		lack := slices.DeleteFunc(slices.Collect(maps.Keys(p.Keys)), func(pop string) bool { return p.hasCopy(pop, c.key) })
		able := slices.DeleteFunc(slices.Clone(p.Alive), func(pop string) bool { return !p.hasCopy(pop, c.key) })
		if len(lack) == 0 || len(able) > 0 && rankPOPs(c.key, able)[0] != m.cfg.Node {
			continue
		}
		for _, pop := range lack {
			if err := p.addCopy(c, pop, change.Keys); err != nil && !m.invalidPublicKeys[pop] {
				m.log.Error().Err(err).Str("pop", pop).Msg("cannot encrypt the private keys of certificates for another POP")
				m.invalidPublicKeys[pop] = true
			}
		}
	}
	if len(change.Keys)+len(change.DeletedKeys) > 0 && m.write(ctx, change) == nil {
		for _, k := range change.DeletedKeys {
			m.deletedCopies[k.Key] = true
		}
	}
}

// hasCopy reports whether a POP that is not forgotten has a copy of the private key with this fingerprint.
func (p *Picture) hasCopy(pop, key string) bool {
	_, ok := p.Snapshot.CertKeys[mesh.CertKey{Key: key, POP: pop}]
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
func (p *Picture) keyCopies(chain string) (all []mesh.CertKey) {
	leaf, err := parseLeaf(chain)
	if err != nil {
		return nil
	}
	key := fingerprint(leaf)
	for k := range p.Snapshot.CertKeys {
		if k.Key == key {
			all = append(all, k)
		}
	}
	return all
}

// deletion returns the change that removes a row with its private keys.
func (p *Picture) deletion(row mesh.Cert) Change {
	return Change{DeletedCert: row.ID, DeletedKeys: append(p.keyCopies(row.Chain), p.keyCopies(row.Orders.Previous)...)}
}
