package api

import (
	"context"
	"net/http"
	"net/netip"
	"time"

	"github.com/edgeproxy/edgeproxy/internal/wire"
)

// POPInfo is a POP with its state. New clients are sent only to POPs that are ready.
type POPInfo struct {
	POPLoad
	State    string       `json:"state"`          // ready, maintenance, starting, stopping, failing or silent
	Until    time.Time    `json:"until,omitzero"` // end of the maintenance; zero: none is planned
	Version  string       `json:"version"`
	Via      string       `json:"via,omitempty"`      // the third POP, if the POP that responds reaches this one by a detour
	Drained  bool         `json:"drained,omitempty"`  // it is in maintenance, even if State names something worse
	Addrs    []netip.Addr `json:"addrs,omitempty"`    // for clients: its public addresses, or else the advertised one
	Listen   string       `json:"listen,omitempty"`   // its default listener: host:port
	Position []float64    `json:"position,omitempty"` // latitude and longitude

	BehindNAT bool `json:"behind_nat,omitempty"` // other POPs cannot dial it, and it has no public address for clients
}

// Drain is the body of POST /api/v1/pops/{node}/drain.
type Drain struct {
	Seconds int64 `json:"for_secs,omitempty"` // duration; 0: until the POP is enabled again
	Force   bool  `json:"force,omitempty"`    // drain the POP even if no other one is ready
}

// POPs returns all POPs with their states, first the one that responds.
func (c *Client) POPs(ctx context.Context) ([]POPInfo, error) {
	pops, err := call[[]POPInfo](ctx, c, http.MethodGet, "/api/v1/pops", nil, nil)
	return wire.OrEmpty(pops), err
}

// DrainPOP takes a POP out of service. It returns ErrNotFound, or ErrConflict if no other POP
// is ready and d.Force is not set.
func (c *Client) DrainPOP(ctx context.Context, node string, d Drain) error {
	path, err := resourcePath("pops", "node", node)
	if err != nil {
		return err
	}
	_, err = call[struct{}](ctx, c, http.MethodPost, path+"/drain", nil, d)
	return err
}

// EnablePOP ends DrainPOP, or returns ErrNotFound.
func (c *Client) EnablePOP(ctx context.Context, node string) error {
	return c.callNamed(ctx, http.MethodPost, "pops", node, "/enable", nil)
}
