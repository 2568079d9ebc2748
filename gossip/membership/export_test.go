package membership

import (
	"context"
	"errors"
	"io"
	"net/netip"

	"github.com/hashicorp/memberlist"
	"github.com/hashicorp/serf/serf"
)

var NewLogWriter = newLogWriter

// SerfRefusesTags reports whether serf rejects these tags.
func SerfRefusesTags(tags map[string]string) bool {
	c := serf.DefaultConfig()
	c.NodeName, c.Tags, c.LogOutput = "x", tags, io.Discard
	c.MemberlistConfig = nil // serf checks the tags first
	_, err := serf.Create(c)
	return err != nil && err.Error() == "Encoded length of tags exceeds limit of 512 bytes"
}

func (p *Pool) SeedAddrs() []netip.Addr { return p.seedAddrs() }

// Query sends one of serf's queries to a node, and returns the payload of the response, or nil if there is only
// an acknowledgement. The node sends both directly and through relayFactor others.
func (p *Pool) Query(node, name string, payload []byte, relayFactor uint8) ([]byte, error) {
	s, done, err := p.acquire()
	if err != nil {
		return nil, err
	}
	defer done()
	query, err := s.Query(name, payload, &serf.QueryParam{FilterNodes: []string{node}, RequestAck: true, RelayFactor: relayFactor})
	if err != nil {
		return nil, err
	}
	if _, arrived := <-query.AckCh(); !arrived {
		return nil, errors.New("no acknowledgement")
	}
	return (<-query.ResponseCh()).Payload, nil
}

// RunAt runs serf again on another transport, as Run does when the machine has a new address. Run must have returned.
func (p *Pool) RunAt(ctx context.Context, transport memberlist.NodeAwareTransport) error {
	p.cfg.Transport = transport
	return p.runSerf(ctx, p.cfg.Bind, func() {})
}

// Keys returns the keys with which memberlist decrypts. It encrypts with the first.
func (p *Pool) Keys() [][]byte { return p.keyring.GetKeys() }

// Prune deletes a member as `serf force-leave -prune` does: without checking whether it is alive.
func (p *Pool) Prune(node string) error {
	s, done, err := p.acquire()
	if err != nil {
		return err
	}
	defer done()
	return s.RemoveFailedNodePrune(node)
}
