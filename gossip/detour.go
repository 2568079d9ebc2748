package gossip

import (
	"cmp"
	"context"
	"crypto/tls"
	"fmt"
	"net"
	"runtime"
	"slices"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/edgeproxy/edgeproxy/crdt"
	"github.com/edgeproxy/edgeproxy/gossip/identity"
	"github.com/edgeproxy/edgeproxy/gossip/internal/framing"
)

const (
	directHeadStart = time.Second            // before the first detour is tried
	detourStagger   = 500 * time.Millisecond // before each further one
	maxDetours      = 3                      // that one dial tries

	// detourSuffix follows the third POP's name in the TLS server name of a detour. So the far end
	// learns the path, and a POP before 0.3 ignores it.
	detourSuffix = ".detour"
)

// dialResult is a connection to a peer after its TLS handshake, or the error of the dial.
type dialResult struct {
	conn *tls.Conn
	via  string        // the third POP; "" for the direct path
	rtt  time.Duration // of the TLS handshake
	err  error
}

// discard closes the connection, if any, with a reason that the peer does not log.
func (r dialResult) discard() {
	if r.conn != nil {
		framing.SendBye(r.conn, errDuplicate)
		_ = r.conn.NetConn().Close()
	}
}

// dialAnyPath connects to a peer directly. If that fails or takes long, it also tries detours.
func (m *Replicator) dialAnyPath(ctx context.Context, node, addr string) dialResult {
	ctx, cancel := context.WithTimeout(ctx, m.cfg.Handshake)
	results, pending, started := make(chan dialResult, 1+maxDetours), 0, map[string]time.Time{}
	defer func() {
		for cancel(); pending > 0; pending-- {
			(<-results).discard()
		}
	}()
	start := func(via string) {
		pending, started[via] = pending+1, time.Now()
		go func() { results <- m.dialPath(ctx, node, addr, via) }()
	}
	start("")
	var directErr error
	detourErrs := ""
	for wait := directHeadStart; pending > 0; wait = detourStagger {
		select {
		case <-time.After(wait):
		case r := <-results:
			switch pending--; {
			case r.err == nil:
				return m.preferDirect(ctx, node, addr, r, time.Since(started[r.via]))
			case r.via == "":
				directErr = r.err
			default:
				detourErrs += "; " + r.err.Error()
			}
		}
		if third := m.chooseThird(node, started); third != "" && ctx.Err() == nil {
			start(third)
		}
	}
	return dialResult{err: fmt.Errorf("%w%s", directErr, detourErrs)}
}

// preferDirect returns r, unless that is a detour and the direct path works now: the peer may have
// started a moment ago. took is the time that the dial of r took.
func (m *Replicator) preferDirect(ctx context.Context, node, addr string, r dialResult, took time.Duration) dialResult {
	if r.via == "" {
		return r
	}
	ctx, cancel := context.WithTimeout(ctx, min(took/2, detourStagger)+100*time.Millisecond)
	defer cancel()
	direct := m.dialPath(ctx, node, addr, "")
	if direct.err != nil {
		return r
	}
	r.discard()
	return direct
}

// chooseThird returns the next POP to try for a detour to node, or "". tried has the paths so far.
// The nearest POP comes first. The others are random, because near POPs often share a broken path.
func (m *Replicator) chooseThird(node string, tried map[string]time.Time) string {
	m.mu.Lock()
	defer m.mu.Unlock()
	if target := m.peers[node]; target == nil || !target.listed || target.down || len(tried) > maxDetours {
		return ""
	}
	var thirds []*peer
	for name, p := range m.peers {
		if _, done := tried[name]; !done && name != node && p.listed && p.forwards && p.stream != nil && p.stream.via == "" {
			thirds = append(thirds, p)
		}
	}
	if len(thirds) == 0 {
		return ""
	}
	slices.SortFunc(thirds, func(a, b *peer) int {
		return cmp.Or(cmp.Compare(a.clock.RTT(), b.clock.RTT()), cmp.Compare(a.node, b.node))
	})
	if len(tried) == 1 {
		return thirds[0].node
	}
	return thirds[int(m.cfg.Rand()*float64(len(thirds)))].node
}

// dialPath connects to a peer through the POP via, or directly if via is "", and does the TLS handshake.
func (m *Replicator) dialPath(ctx context.Context, node, addr, via string) dialResult {
	if via == "" {
		raw, err := m.dialTCP(ctx, node, addr)
		if err != nil {
			return dialResult{err: err}
		}
		return m.startTLS(ctx, raw, node, "")
	}
	// A peer behind NAT dials its streams itself, and directly. Only a POP that it cannot dial has to ask.
	m.mu.Lock()
	dialBack := m.behindNAT
	m.mu.Unlock()
	return m.dialDetour(ctx, node, via, dialBack)
}

// dialDetour connects to a peer through the POP via. If dialBack is set, that POP may ask the peer to dial.
func (m *Replicator) dialDetour(ctx context.Context, node, via string, dialBack bool) dialResult {
	outer, err := m.requestForward(ctx, via, node, dialBack)
	if err == nil {
		r := m.startTLS(ctx, outer.NetConn(), node, via)
		if err = r.err; err == nil {
			runtime.AddCleanup(r.conn, func(*tls.Conn) {}, outer) // keeps outer alive, so that Disconnect finds the third POP
			return r
		}
	}
	return dialResult{via: via, err: fmt.Errorf("cannot take a detour through POP %s: %w", via, err)}
}

// connectPath is dialPath for everything but streams. It also reaches a peer behind NAT that has a stream.
func (m *Replicator) connectPath(ctx context.Context, node, addr, via string) dialResult {
	if via != "" {
		return m.dialDetour(ctx, node, via, true)
	}
	raw, err := m.connect(ctx, node, addr)
	if err != nil {
		return dialResult{err: err}
	}
	return m.startTLS(ctx, raw, node, "")
}

// startTLS does the TLS handshake with a peer. It closes raw if that fails.
func (m *Replicator) startTLS(ctx context.Context, raw net.Conn, node, via string) dialResult {
	config := m.cfg.Credentials.ClientTLS(node)
	if via != "" {
		config.ServerName = via + detourSuffix
	}
	conn, began := tls.Client(raw, config), time.Now()
	if err := conn.HandshakeContext(ctx); err != nil {
		if hasStalled := ctx.Err() != nil && time.Since(began) > handshakeStall; hasStalled && via == "" {
			m.suspectMTU(node)
		}
		_ = raw.Close()
		return dialResult{err: identity.Explain(err)}
	}
	return dialResult{conn: conn, via: via, rtt: time.Since(began)}
}

// detourOf returns the third POP of a connection after its handshake, or "" if it is direct.
func detourOf(conn *tls.Conn) string {
	via, found := strings.CutSuffix(conn.ConnectionState().ServerName, detourSuffix)
	if !found || len(via) > crdt.MaxName || !utf8.ValidString(via) {
		return ""
	}
	return via
}
