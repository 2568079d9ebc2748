package gossip

import (
	"crypto/tls"
	"maps"
	"weak"

	"github.com/edgeproxy/edgeproxy/gossip/identity"
)

// Disconnect closes the streams and tunnels of the peers for which match returns true. The peers can
// connect again unless Config.Admit rejects them.
func (m *Replicator) Disconnect(match func(identity.Peer) bool) {
	for _, s := range m.streams() {
		if match(s.proved) {
			s.close(errRemoved)
		}
	}
	m.mu.Lock()
	tunnels := maps.Clone(m.tunnels)
	m.mu.Unlock()
	for pointer, id := range tunnels {
		if conn := pointer.Value(); conn != nil && match(id) {
			_ = conn.NetConn().Close()
		}
	}
}

// trackTunnel remembers a tunnel for Disconnect. The pointer is weak, because the Replicator does not
// learn when the tunnel's owner closes it.
func (m *Replicator) trackTunnel(conn *tls.Conn, id identity.Peer) {
	m.mu.Lock()
	defer m.mu.Unlock()
	maps.DeleteFunc(m.tunnels, func(p weak.Pointer[tls.Conn], _ identity.Peer) bool { return p.Value() == nil })
	m.tunnels[weak.Make(conn)] = id
}
