package api

import (
	"context"
	"net/http"
	"time"

	"github.com/edgeproxy/edgeproxy/internal/wire"
)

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

// WG returns the state of the POP's WireGuard interface.
func (c *Client) WG(ctx context.Context) (WG, error) {
	return call[WG](ctx, c, http.MethodGet, "/api/v1/wg", nil, nil)
}

// ExportWG returns the file for wg-quick of a POP or a device, or ErrNotFound.
func (c *Client) ExportWG(ctx context.Context, name string) (WGFile, error) {
	path, err := resourcePath("wg/files", "name", name)
	if err != nil {
		return WGFile{}, err
	}
	return call[WGFile](ctx, c, http.MethodGet, path, nil, nil)
}

// RotateWG changes the POP's WireGuard key, and returns when the new one is in use. It returns ErrConflict if the overlay is off.
func (c *Client) RotateWG(ctx context.Context) (WGRotation, error) {
	return call[WGRotation](ctx, c, http.MethodPost, "/api/v1/wg/rotate", nil, nil)
}

// WGPeers returns the WireGuard devices that are not POPs.
func (c *Client) WGPeers(ctx context.Context) ([]WGPeer, error) {
	peers, err := call[[]WGPeer](ctx, c, http.MethodGet, "/api/v1/wg/peers", nil, nil)
	return wire.OrEmpty(peers), err
}

// AddWGPeer adds a device. It returns ErrConflict if that would take something from another one.
func (c *Client) AddWGPeer(ctx context.Context, p WGPeer) (WGPeer, error) {
	return call[WGPeer](ctx, c, http.MethodPost, "/api/v1/wg/peers", nil, p)
}

// RemoveWGPeer removes a device, or returns ErrNotFound.
func (c *Client) RemoveWGPeer(ctx context.Context, name string) error {
	path, err := resourcePath("wg/peers", "name", name)
	if err != nil {
		return err
	}
	_, err = call[struct{}](ctx, c, http.MethodDelete, path, nil, nil)
	return err
}
