package api

import (
	"errors"
	"time"
)

// Upgrade is the response to POST /api/v1/upgrade. It describes the new process.
type Upgrade struct {
	PID     int    `json:"pid"`
	Version string `json:"version"`
}

// ErrConflict is wrapped by errors about operations that the current state of the mesh does not
// allow.
var ErrConflict = errors.New("refused")

// Member is a member of the gossip pool: a POP, or an agent of serf.
type Member struct {
	Name   string            `json:"name"`
	Region string            `json:"region"`
	Addr   string            `json:"addr"`   // for gossip, ip:port
	Status string            `json:"status"` // alive, leaving, left or failed
	RTT    *float64          `json:"rtt_ms"` // round trip time, estimated from network coordinates; null: unknown
	Tags   map[string]string `json:"tags"`
}

// ClusterKey describes a key of the mesh's keyring. It does not contain the secret.
type ClusterKey struct {
	ID      string    `json:"id"`
	Primary bool      `json:"primary"`        // encrypts all outgoing messages
	Added   time.Time `json:"added,omitzero"` // zero: the key is from the settings
	Members []string  `json:"members"`        // that accept the key
}

// Quarantined is a record that is not applied because its timestamp is in the future.
type Quarantined struct {
	Row    string    `json:"row"`    // table/id
	Reason string    `json:"reason"` // a sentence that names the author
	Time   time.Time `json:"time"`   // timestamp of the record
	From   string    `json:"from"`   // the peer that sent it
}

// MeshStatus is the part of Status about the mesh.
type MeshStatus struct {
	Members     []Member     `json:"members"`
	Records     RecordStatus `json:"records"`
	Peers       []PeerStatus `json:"peers"`
	Waiting     string       `json:"waiting,omitempty"`     // what the POP waits for before it joins
	Error       string       `json:"error,omitempty"`       // why local writes are not replicated
	Offset      float64      `json:"clock_offset_ms"`       // mesh time minus this machine's clock
	Overlay     string       `json:"overlay,omitempty"`     // summary of the WireGuard overlay; GET /api/v1/wg returns the details
	Fingerprint string       `json:"fingerprint,omitempty"` // of this POP's own key
	Repairs     []string     `json:"repairs,omitempty"`     // problems that this process has found and repaired, the latest last
}

// RecordStatus describes the replicated rows.
type RecordStatus struct {
	Digest      string `json:"digest"` // the same on all POPs that have the same operator rows
	Rows        int    `json:"rows"`
	Missing     uint64 `json:"missing"` // number of writes that a peer has and this POP has not
	Quarantined int    `json:"quarantined"`
	Tombstones  int    `json:"tombstones"` // deleted rows that wait until every POP has seen the deletion

	KeptTombstones int `json:"kept_tombstones,omitempty"` // rows that operators have removed, and that POPs remember after that
}

// PeerStatus describes the replication to another POP.
type PeerStatus struct {
	Node      string  `json:"node"`
	Connected bool    `json:"connected"`
	Lag       float64 `json:"lag_ms"` // how long the peer has lacked a write of this POP
	Queued    int     `json:"queued"` // number of records that wait to be sent
	Offset    float64 `json:"clock_offset_ms"`
	Error     string  `json:"error,omitempty"` // why it is not connected
	Via       string  `json:"via,omitempty"`   // the third POP, if the peer is reached by a detour
}

// AddKeyRequest is the body of POST /api/v1/keys.
type AddKeyRequest struct {
	Key string `json:"key"`
}

// RowRequest is the body of a request about a quarantined record. The row is not in the path,
// because its name can contain any characters.
type RowRequest struct {
	Row string `json:"row"`
}
