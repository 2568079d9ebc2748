package api

import (
	"context"
	"net/http"
	"time"
)

// Overlay contains the operations on the WireGuard overlay.
type Overlay interface {
	WG(ctx context.Context) (WG, error)
	ExportWG(ctx context.Context, name string) (WGFile, error) // ErrNotFound
	RotateWG(ctx context.Context) (WGRotation, error)          // returns when the new key is in use; ErrConflict if the overlay is off
	AddWGPeer(ctx context.Context, p WGPeer) (WGPeer, error)   // ErrConflict
	WGPeers(ctx context.Context) ([]WGPeer, error)
	RemoveWGPeer(ctx context.Context, name string) error // ErrNotFound
}

// WG describes the WireGuard interface of a POP.
type WG struct {
	Mode      string         `json:"mode"` // kernel, tun, netstack or off; empty: it does not work, see Error
	Interface string         `json:"interface,omitempty"`
	Port      uint16         `json:"port,omitempty"`
	PublicKey string         `json:"public_key,omitempty"`
	NextKey   string         `json:"next_key,omitempty"` // public key that replaces PublicKey soon
	Addresses []string       `json:"addresses"`
	Topology  string         `json:"topology,omitempty"`
	Hub       bool           `json:"hub"`
	Error     string         `json:"error,omitempty"`
	Problems  []string       `json:"problems"` // what does not work, such as a conflict about an address or a tunnel without a handshake
	Peers     []WGPeerStatus `json:"peers"`
}

// WGPeerStatus is the state of a tunnel, as "wg show" displays it, with the results of echo
// requests. A POP that changes its key has two.
type WGPeerStatus struct {
	Name       string    `json:"name"`
	Kind       string    `json:"kind"` // pop or peer
	Region     string    `json:"region"`
	PublicKey  string    `json:"public_key"`
	Endpoint   string    `json:"endpoint,omitempty"`
	AllowedIPs []string  `json:"allowed_ips"`
	Handshake  time.Time `json:"latest_handshake,omitzero"`
	Received   int64     `json:"received"` // bytes
	Sent       int64     `json:"sent"`
	Loss       *float64  `json:"loss"`   // share of the latest echo requests without a reply; null: none sent yet
	RTT        *float64  `json:"rtt_ms"` // of the latest reply
}

// WGPeer is a WireGuard device that is not a POP. AddWGPeer needs a PublicKey. It chooses Address
// and Address6 if they are empty.
type WGPeer struct {
	Name      string   `json:"name"`
	Region    string   `json:"region"`
	PublicKey string   `json:"public_key"`
	Address   string   `json:"address,omitempty"`
	Address6  string   `json:"address6,omitempty"`
	Endpoint  string   `json:"endpoint,omitempty"` // ip:port; empty: the device connects to the POPs
	Via       []string `json:"via,omitempty"`      // POPs that have a tunnel to it; empty: all
	Routes    []string `json:"routes,omitempty"`   // networks behind it
}

// WGFile is a configuration file for wg-quick. It does not contain the private key.
type WGFile struct {
	Name string `json:"name"`
	File string `json:"file"` // content
}

// WGRotation is the response to POST /api/v1/wg/rotate, which changes a POP's key.
type WGRotation struct {
	Old   string   `json:"old"`   // public key
	New   string   `json:"new"`   // public key
	Peers []string `json:"peers"` // WGPeers that cannot reach this POP until they get a new WGFile
}

func (s *Server) exportWG(w http.ResponseWriter, r *http.Request) {
	v, err := s.cfg.Mesh.ExportWG(r.Context(), r.PathValue("name"))
	s.respond(w, http.StatusOK, v, err)
}

func (s *Server) addWGPeer(r *http.Request, p WGPeer) (WGPeer, error) {
	return s.cfg.Mesh.AddWGPeer(r.Context(), p)
}

// WG implements Overlay.
func (c *Client) WG(ctx context.Context) (WG, error) {
	return call[WG](ctx, c, http.MethodGet, "/api/v1/wg", nil, nil)
}

// ExportWG implements Overlay.
func (c *Client) ExportWG(ctx context.Context, name string) (WGFile, error) {
	path, err := resourcePath("wg/files", "name", name)
	if err != nil {
		return WGFile{}, err
	}
	return call[WGFile](ctx, c, http.MethodGet, path, nil, nil)
}

// RotateWG implements Overlay.
func (c *Client) RotateWG(ctx context.Context) (WGRotation, error) {
	return call[WGRotation](ctx, c, http.MethodPost, "/api/v1/wg/rotate", nil, nil)
}

// WGPeers implements Overlay.
func (c *Client) WGPeers(ctx context.Context) ([]WGPeer, error) {
	peers, err := call[[]WGPeer](ctx, c, http.MethodGet, "/api/v1/wg/peers", nil, nil)
	return orEmpty(peers), err
}

// AddWGPeer implements Overlay.
func (c *Client) AddWGPeer(ctx context.Context, p WGPeer) (WGPeer, error) {
	return call[WGPeer](ctx, c, http.MethodPost, "/api/v1/wg/peers", nil, p)
}

// RemoveWGPeer implements Overlay.
func (c *Client) RemoveWGPeer(ctx context.Context, name string) error {
	path, err := resourcePath("wg/peers", "name", name)
	if err != nil {
		return err
	}
	_, err = call[struct{}](ctx, c, http.MethodDelete, path, nil, nil)
	return err
}
