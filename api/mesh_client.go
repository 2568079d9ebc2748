package api

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"net/url"

	"github.com/edgeproxy/edgeproxy/mesh"
)

// Load implements Mesh.
func (c *Client) Load(ctx context.Context) (Load, error) {
	l, err := call[Load](ctx, c, http.MethodGet, "/api/v1/load", nil, nil)
	l.POPs, l.Backends = orEmpty(l.POPs), orEmpty(l.Backends)
	return l, err
}

// Members implements Mesh.
func (c *Client) Members(ctx context.Context) ([]Member, error) {
	members, err := call[[]Member](ctx, c, http.MethodGet, "/api/v1/members", nil, nil)
	return orEmpty(members), err
}

// Forget implements Mesh.
func (c *Client) Forget(ctx context.Context, node string) error {
	return c.callNamed(ctx, http.MethodDelete, "members", node, "", nil)
}

// Leave implements Mesh.
func (c *Client) Leave(ctx context.Context) error {
	_, err := call[struct{}](ctx, c, http.MethodPost, "/api/v1/leave", nil, nil)
	return err
}

// Upgrade implements Mesh. It waits until the new process has started, up to upgradeTimeout.
func (c *Client) Upgrade(ctx context.Context) (Upgrade, error) {
	return call[Upgrade](ctx, c.withTimeout(upgradeTimeout), http.MethodPost, "/api/v1/upgrade", nil, nil)
}

// Keys implements Mesh.
func (c *Client) Keys(ctx context.Context) ([]ClusterKey, error) {
	keys, err := call[[]ClusterKey](ctx, c, http.MethodGet, "/api/v1/keys", nil, nil)
	return orEmpty(keys), err
}

// AddKey implements Mesh.
func (c *Client) AddKey(ctx context.Context, key string) (ClusterKey, error) {
	return call[ClusterKey](ctx, c, http.MethodPost, "/api/v1/keys", nil, addKeyRequest{key})
}

// UseKey implements Mesh.
func (c *Client) UseKey(ctx context.Context, id string, force bool) error {
	return c.callNamed(ctx, http.MethodPost, "keys", id, "/use", forceQuery(force))
}

// RemoveKey implements Mesh.
func (c *Client) RemoveKey(ctx context.Context, id string, force bool) error {
	return c.callNamed(ctx, http.MethodDelete, "keys", id, "", forceQuery(force))
}

func forceQuery(force bool) url.Values {
	if force {
		return url.Values{"force": {"true"}}
	}
	return nil
}

// Quarantine implements Mesh.
func (c *Client) Quarantine(ctx context.Context) ([]Quarantined, error) {
	records, err := call[[]Quarantined](ctx, c, http.MethodGet, "/api/v1/quarantine", nil, nil)
	return orEmpty(records), err
}

// Release implements Mesh.
func (c *Client) Release(ctx context.Context, row string) error {
	_, err := call[struct{}](ctx, c, http.MethodPost, "/api/v1/quarantine/release", nil, rowRequest{row})
	return err
}

// Drop implements Mesh.
func (c *Client) Drop(ctx context.Context, row string) error {
	_, err := call[struct{}](ctx, c, http.MethodPost, "/api/v1/quarantine/drop", nil, rowRequest{row})
	return err
}

// Backup implements Mesh. It has no timeout.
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
		body, err := io.ReadAll(io.LimitReader(resp.Body, maxBody))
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
