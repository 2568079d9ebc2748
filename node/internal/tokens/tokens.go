// Package tokens manages the tokens of the API, which are the same at all POPs.
//
//	t := tokens.New(router, write, now)
//	err := t.AddToken(ctx, token, hash)
//	token, ok := t.FindToken(hash)
//
// The database has only their hashes.
package tokens

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/edgeproxy/edgeproxy/api"
	"github.com/edgeproxy/edgeproxy/crdt/sqlite"
	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/proxy/route"
)

// WriteFunc runs fn in a transaction, and returns when the change is in the routing snapshot. Its errors are
// for clients of the API.
type WriteFunc func(ctx context.Context, fn func(tx *sqlite.Tx) error) error

// Tokens implements api.Tokens. It is safe for concurrent use.
type Tokens struct {
	router *route.Router
	write  WriteFunc
	now    func() time.Time
}

// New returns the tokens in the router's snapshot. now returns mesh time.
func New(router *route.Router, write WriteFunc, now func() time.Time) Tokens {
	return Tokens{router, write, now}
}

// Tokens implements api.Tokens.
func (a *Tokens) Tokens(context.Context) ([]api.Token, error) {
	var all []api.Token
	for _, t := range a.router.Snapshot().Tokens {
		all = append(all, viewToken(t))
	}
	return all, nil
}

func viewToken(t mesh.Token) api.Token {
	v := api.Token{Name: t.Name, Role: t.Role, App: t.App, Created: t.Created.UTC()}
	if !t.Revoked.IsZero() {
		v.Revoked = t.Revoked.UTC()
	}
	return v
}

// AddToken implements api.Tokens. The name of a revoked token can be used again.
func (a *Tokens) AddToken(ctx context.Context, t api.Token, hash string) error {
	if t.App != "" && t.Role != api.RoleAgent {
		return &mesh.FieldError{Field: "app", Message: "is for tokens with the role agent"}
	}
	if t.Name == "." || t.Name == ".." {
		return &mesh.FieldError{Field: "name", Message: "cannot be a path's . or ..: the API could not name it"}
	}
	row := []any{t.Name, hash, t.Role, a.now().UnixMilli(), nullIfEmpty(t.App), nil}
	if _, err := mesh.ParseToken(row); err != nil {
		return err
	}
	return a.write(ctx, func(tx *sqlite.Tx) error {
		old, found, err := tx.Get(sqlite.Tokens, t.Name)
		if err != nil {
			return err
		}
		if found && old[5] == nil {
			return fmt.Errorf("%w", api.Exists("token", t.Name))
		}
		return tx.Put(sqlite.Tokens, t.Name, map[string]any{"hash": hash, "role": t.Role, "created_ms": row[3], "app": row[4], "revoked_ms": nil})
	})
}

// RevokeToken implements api.Tokens. The row stays, because a deleted row could come back with a write of a
// POP that was cut off.
func (a *Tokens) RevokeToken(ctx context.Context, name string) error {
	return a.write(ctx, func(tx *sqlite.Tx) error {
		old, found, err := tx.Get(sqlite.Tokens, name)
		if err == nil && (!found || old[5] != nil) {
			err = api.NotFound("token", name)
		}
		if err != nil {
			return err
		}
		return tx.Put(sqlite.Tokens, name, map[string]any{"revoked_ms": a.now().UnixMilli()})
	})
}

// FindToken implements api.Tokens.
func (a *Tokens) FindToken(hash string) (api.Token, bool) {
	all := a.router.Snapshot().Tokens
	i := slices.IndexFunc(all, func(t mesh.Token) bool { return t.Hash == hash && t.Revoked.IsZero() })
	if i < 0 {
		return api.Token{}, false
	}
	return viewToken(all[i]), true
}

// InvalidReason returns why the token with this hash is not valid, or "" if it is valid or unknown.
func (a *Tokens) InvalidReason(hash string) string {
	for _, t := range a.router.Snapshot().Tokens {
		if t.Hash == hash && !t.Revoked.IsZero() {
			return fmt.Sprintf("the token %s was revoked at %s UTC", t.Name, t.Revoked.UTC().Format(time.DateTime))
		}
	}
	return ""
}

// nullIfEmpty returns s, or nil for NULL if it is empty.
func nullIfEmpty(s string) any {
	if s == "" {
		return nil
	}
	return s
}
