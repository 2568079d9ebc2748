package upgrade

import (
	"encoding/json"
	"net"
	"net/netip"
	"slices"
	"time"
)

const clientsPerMessage = 100 // so that a message is small enough for one datagram

// DrainingClient has an open connection. Its JSON passes between processes of different versions.
type DrainingClient struct {
	App     string     `json:"app"`
	Addr    netip.Addr `json:"addr"`
	Backend string     `json:"backend"`
	Key     uint64     `json:"key,omitempty"` // see route.Query
}

// DrainingBindings keep the affinity of clients.
type DrainingBindings interface {
	Renew(c DrainingClient, now time.Time)
	AdoptKeys(body []byte, now time.Time)
}

// SendKeys passes encoded bindings of affinity keys to the newest process.
func SendKeys(conn net.Conn, keys []byte) error {
	body, _ := json.Marshal(message{Keys: keys}) // cannot fail: bytes only
	_ = conn.SetWriteDeadline(time.Now().Add(reportInterval))
	_, err := conn.Write(body) // fails if no process reads at the moment
	return err
}

// SendClients lets the newest process renew the affinity of these clients.
func SendClients(conn net.Conn, clients []DrainingClient) {
	for some := range slices.Chunk(clients, clientsPerMessage) {
		body, _ := json.Marshal(message{Clients: some}) // cannot fail: strings only
		_ = conn.SetWriteDeadline(time.Now().Add(reportInterval))
		if _, err := conn.Write(body); err != nil {
			return // no process reads at the moment
		}
	}
}

func (p *DrainingProcesses) renew(clients []DrainingClient, now time.Time) {
	for _, c := range clients {
		p.bindings.Renew(c, now)
	}
}
