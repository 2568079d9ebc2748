package acme

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/edgeproxy/edgeproxy/internal/dnsprovider"
	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/mholt/acmez/v3/acme"
)

const (
	firstProviderWait = 30 * time.Second
	maxProviderWaits  = 4 * time.Minute // in sum, so that they fit into orderTimeout after a trial
	providerHeadStart = 5 * time.Second // of the POPs with a DNS provider
)

// providerWait returns the time that a record gets to reach all name servers. The POP does not query them:
// its router may intercept port 53, and one anycast node says nothing about the others.
func providerWait(row mesh.Cert) time.Duration { return firstProviderWait << min(row.Failures, 2) }

// providerState holds one order's records, waits and failure at the DNS provider.
type providerState struct {
	published   []mesh.Challenge // whose records are not deleted yet
	waited      time.Duration    // for records to propagate
	unreachable error            // if set, the order adds no further record
}

// usesProvider reports whether this POP's DNS provider proves a name of the row.
func (m *Manager) usesProvider(row mesh.Cert) bool {
	return slices.ContainsFunc(row.Names, m.cfg.DNS.Proves)
}

func (m *Manager) lacksProvider(name string) bool { return !m.cfg.DNS.Proves(name) }

// orderDelay returns how long this POP leaves a due order to other POPs. A POP without a DNS provider does not
// know which names need one, so it delays every order. If POPs have providers for different domains, others
// may fail first, until the turn reaches the right one.
func (m *Manager) orderDelay(p Picture, needed neededCert, row mesh.Cert) time.Duration {
	if m.usesProvider(row) && !needed.isDomain {
		return time.Duration(p.turn(p.WithDNS, m.cfg.Node, row)) * turnTime
	}
	delay := time.Duration(p.turn(p.Alive, m.cfg.Node, row)) * turnTime
	if m.cfg.DNS.Client == nil && len(p.WithDNS) > 0 && !needed.isDomain {
		delay += providerHeadStart
		if slices.ContainsFunc(row.Names, isWildcard) { // which probably needs one, so each of them has its turn first
			delay += time.Duration(len(p.WithDNS)-1) * turnTime
		}
	}
	return delay
}

func isDNS01(c mesh.Challenge) bool { return c.Type == acme.ChallengeTypeDNS01 }

func (m *Manager) needsRecord(c mesh.Challenge) bool { return isDNS01(c) && m.cfg.DNS.Proves(c.Name) }

// addProofs adds the records of the checks at the provider, and reports whether all are there. Otherwise a name has lost dns-01.
func (x *order) addProofs(ctx context.Context, checks []check) bool {
	var failure error
	for _, c := range checks {
		err := x.addProof(ctx, c.forRow())
		if ctx.Err() != nil {
			return false
		}
		if err != nil {
			failure = err
			x.fail(c.authz.IdentifierValue(), fmt.Errorf("at POP %s, %w", x.cfg.Node, err))
		}
	}
	if failure != nil { // if the ports prove the names, the order has no problem that would show it
		x.log.Warn().Err(failure).Strs("names", x.row.Names).Msg("cannot add the TXT record of an ACME challenge")
	}
	return failure == nil
}

func (x *order) addProof(ctx context.Context, c mesh.Challenge) error {
	if !x.needsRecord(c) {
		return nil
	}
	if x.provider.unreachable != nil {
		return x.provider.unreachable
	}
	err := x.cfg.DNS.Add(ctx, c.Name, c.Proof)
	if err == nil {
		x.provider.published = append(x.provider.published, c)
	} else if errors.Is(err, dnsprovider.ErrUnreachable) {
		x.provider.unreachable = err
	}
	return err
}

// awaitProofs waits until the authority can find the proofs of a batch, and returns false if ctx ends first.
// The batches that are left, this one included, share the rest of maxProviderWaits.
func (x *order) awaitProofs(ctx context.Context, batchesLeft int) bool {
	if len(x.provider.published) == 0 {
		return x.sleep(ctx, propagationTime)
	}
	share := (maxProviderWaits - x.provider.waited) / time.Duration(batchesLeft)
	wait := min(providerWait(x.row), max(share, firstProviderWait)) // a shorter wait would only earn failed checks
	x.provider.waited += wait
	return x.sleep(ctx, wait)
}

// deleteProofs removes the published records. If ctx ends, it keeps the list for a later call. A record stays
// for ever if the provider fails, or if a POP without one takes the order over. It only uses up the zone's quota of records.
func (x *order) deleteProofs(ctx context.Context) {
	for _, c := range x.provider.published {
		err := x.cfg.DNS.Delete(ctx, c.Name, c.Proof)
		if ctx.Err() != nil {
			return
		}
		if err != nil {
			x.log.Warn().Err(err).Str("name", c.Name).Msg("cannot delete the TXT record of an ACME challenge")
		}
		if errors.Is(err, dnsprovider.ErrUnreachable) {
			break
		}
	}
	x.provider.published = nil
}
