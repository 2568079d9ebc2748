package api

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"net/url"

	"github.com/edgeproxy/edgeproxy/internal/wire"
	"github.com/edgeproxy/edgeproxy/mesh"
)

// Load returns the open connections of all POPs.
func (c *Client) Load(ctx context.Context) (Load, error) {
	l, err := call[Load](ctx, c, http.MethodGet, "/api/v1/load", nil, nil)
	l.POPs, l.Backends = wire.OrEmpty(l.POPs), wire.OrEmpty(l.Backends)
	return l, err
}

// Members returns the members of the gossip pool.
func (c *Client) Members(ctx context.Context) ([]Member, error) {
	members, err := call[[]Member](ctx, c, http.MethodGet, "/api/v1/members", nil, nil)
	return wire.OrEmpty(members), err
}

// Forget removes a member. It returns ErrNotFound, or ErrConflict if the member is alive.
func (c *Client) Forget(ctx context.Context, node string) error {
	return c.callNamed(ctx, http.MethodDelete, "members", node, "", nil)
}

// Leave makes the POP leave the mesh. It returns before the POP has stopped.
func (c *Client) Leave(ctx context.Context) error {
	_, err := call[struct{}](ctx, c, http.MethodPost, "/api/v1/leave", nil, nil)
	return err
}

// Upgrade replaces the process of the POP. It returns when the new one has started, before that serves, or ErrConflict
// if no upgrade is possible.
func (c *Client) Upgrade(ctx context.Context) (Upgrade, error) {
	return call[Upgrade](ctx, c.withTimeout(upgradeTimeout), http.MethodPost, "/api/v1/upgrade", nil, nil)
}

// Keys returns the keyring, without its secrets.
func (c *Client) Keys(ctx context.Context) ([]ClusterKey, error) {
	keys, err := call[[]ClusterKey](ctx, c, http.MethodGet, "/api/v1/keys", nil, nil)
	return wire.OrEmpty(keys), err
}

// AddKey adds a cluster key of 32 bytes in base64.
func (c *Client) AddKey(ctx context.Context, key string) (ClusterKey, error) {
	return call[ClusterKey](ctx, c, http.MethodPost, "/api/v1/keys", nil, AddKeyRequest{key})
}

// UseKey makes a key the primary one. It returns ErrNotFound, or ErrConflict if a member does not have the key.
func (c *Client) UseKey(ctx context.Context, id string, force bool) error {
	return c.callNamed(ctx, http.MethodPost, "keys", id, "/use", forceQuery(force))
}

// RemoveKey removes a key. It returns ErrNotFound, or ErrConflict if the key is in use.
func (c *Client) RemoveKey(ctx context.Context, id string, force bool) error {
	return c.callNamed(ctx, http.MethodDelete, "keys", id, "", forceQuery(force))
}

func forceQuery(force bool) url.Values {
	if force {
		return url.Values{"force": {"true"}}
	}
	return nil
}

// Quarantine returns the records that are not applied because of their timestamps.
func (c *Client) Quarantine(ctx context.Context) ([]Quarantined, error) {
	records, err := call[[]Quarantined](ctx, c, http.MethodGet, "/api/v1/quarantine", nil, nil)
	return wire.OrEmpty(records), err
}

// Release applies a quarantined record, or returns ErrNotFound.
func (c *Client) Release(ctx context.Context, row string) error {
	_, err := call[struct{}](ctx, c, http.MethodPost, "/api/v1/quarantine/release", nil, RowRequest{row})
	return err
}

// Drop discards a quarantined record, or returns ErrNotFound.
func (c *Client) Drop(ctx context.Context, row string) error {
	_, err := call[struct{}](ctx, c, http.MethodPost, "/api/v1/quarantine/drop", nil, RowRequest{row})
	return err
}

// Backup writes a consistent copy of the routing database. It has no timeout.
func (c *Client) Backup(ctx context.Context, to io.Writer) error {
	req, err := c.request(ctx, http.MethodGet, "/api/v1/backup", nil, nil)
	if err != nil {
		return err
	}
	resp, err := c.withTimeout(0).do(req)
	if err != nil {
		return c.requestError(ctx, err)
	}
	defer resp.Body.Close()
	if resp.StatusCode != http.StatusOK {
		body, err := io.ReadAll(io.LimitReader(resp.Body, maxErrorBytes))
		if err != nil {
			return c.requestError(ctx, err)
		}
		return c.responseError(resp.StatusCode, body)
	}
	if _, err := io.Copy(to, resp.Body); err != nil {
		return fmt.Errorf("cannot copy the database of the POP at %s: %w", c.Addr(), err)
	}
	return nil
}

// callNamed sends a request for the path /api/v1/kind/name followed by suffix. It returns a
// *mesh.FieldError if the name cannot be part of a path.
func (c *Client) callNamed(ctx context.Context, method, kind, name, suffix string, query url.Values) error {
	if name == "" || name == "." || name == ".." {
		return &mesh.FieldError{Field: kind, Message: fmt.Sprintf("%q is not a valid name: a name must not be empty, \".\" or \"..\"", name)}
	}
	_, err := call[struct{}](ctx, c, method, "/api/v1/"+kind+"/"+url.PathEscape(name)+suffix, query, nil)
	return err
}
