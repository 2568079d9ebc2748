package admin

import (
	"context"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/edgeproxy/edgeproxy/api"
	"github.com/edgeproxy/edgeproxy/crdt/sqlite"
	"github.com/edgeproxy/edgeproxy/internal/human"
	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/mesh/schema"
	"github.com/edgeproxy/edgeproxy/node/internal/tables"
)

// This file manages the tokens of the API, which are the same at all POPs.
//
//	t := admin.NewTokens(router, write, now)
//	err := t.AddToken(ctx, token, hash)
//	token, ok := t.FindToken(hash)
//
// The database has only their hashes. The end of a token is an option, and the same time is in its column
// revoked_ms. So a POP of a version without options refuses the token, and does not accept it for ever.

// maxSeconds is the longest validity of a token that ends: 100 years.
const maxSeconds = 100 * 365 * 24 * 3600

// WriteFunc runs fn in a transaction, and returns when the change is in the routing snapshot. Its errors are
// for clients of the API.
type WriteFunc func(ctx context.Context, fn func(tx *sqlite.Tx) error) error

// Tokens has the tokens of the mesh. It is safe for concurrent use.
type Tokens struct {
	router mesh.SnapshotSource
	write  WriteFunc
	now    func() time.Time
}

// NewTokens returns the tokens in the router's snapshot. now returns mesh time.
func NewTokens(router mesh.SnapshotSource, write WriteFunc, now func() time.Time) Tokens {
	return Tokens{router, write, now}
}

// Tokens carries out api.Client.Tokens.
func (a *Tokens) Tokens(context.Context) ([]api.Token, error) {
	var all []api.Token
	for _, t := range a.router.Snapshot().Tokens {
		all = append(all, viewToken(t))
	}
	slices.SortFunc(all, func(a, b api.Token) int { return strings.Compare(a.Name, b.Name) })
	return all, nil
}

func viewToken(t mesh.Token) api.Token {
	return api.Token{Name: t.Name, Role: t.Role, App: t.App, Created: t.Created.UTC(), Revoked: t.Revoked.UTC(), Until: t.Until.UTC()}
}

// AddToken stores a token with the hash of its secret. The name of a token that was revoked or has ended can be used again.
func (a *Tokens) AddToken(ctx context.Context, t api.Token, hash string) error {
	switch {
	case t.App != "" && !slices.Contains([]string{api.RoleAgent, api.RolePurge, api.RoleDeploy}, t.Role):
		return &mesh.FieldError{Field: "app", Message: "is only for tokens with the role agent, purge or deploy"}
	case t.App == "" && t.Role == api.RoleDeploy:
		return &mesh.FieldError{Field: "app", Message: "is missing: a token with the role deploy is for one app"}
	case t.Name == "." || t.Name == "..":
		return &mesh.FieldError{Field: "name", Message: `cannot be "." or "..", because it is used in URL paths of the API`}
	case !t.Until.IsZero():
		return &mesh.FieldError{Field: "until", Message: "cannot be set: use for_secs instead"}
	case t.For < 0 || t.For > maxSeconds:
		return &mesh.FieldError{Field: "for_secs", Message: fmt.Sprintf("%d is not between 0 and %d seconds", t.For, int64(maxSeconds))}
	}
	now := a.now().UnixMilli()
	columns := map[string]any{"hash": hash, "role": t.Role, "created_ms": now, "app": nullIfEmpty(t.App), "revoked_ms": nil}
	change := tables.OptionChange{New: true, Values: map[string]any{}}
	if t.For > 0 {
		until := now + 1000*t.For
		columns["revoked_ms"], change.Values["until_ms"] = until, until
	}
	if _, err := mesh.ParseToken(sqlite.Tokens.Changed(nil, t.Name, columns)); err != nil {
		return err
	}
	return a.write(ctx, func(tx *sqlite.Tx) error {
		exists, until, err := readUnrevoked(tx, t.Name)
		if err != nil {
			return err
		}
		if exists && (until == 0 || now < until) {
			return api.TokenExists(t.Name)
		}
		if err := tables.PutOptions(tx, sqlite.Tokens, t.Name, change); err != nil {
			return err
		}
		// An update would stamp only the columns that differ, so the secret could get the role of another POP's token.
		if _, err := tx.Delete(sqlite.Tokens, t.Name); err != nil {
			return err
		}
		return tx.Put(sqlite.Tokens, t.Name, columns)
	})
}

// RevokeToken carries out api.Client.RevokeToken. The row stays, so that the API can tell a client that its token was revoked.
func (a *Tokens) RevokeToken(ctx context.Context, name string) error {
	return a.write(ctx, func(tx *sqlite.Tx) error {
		exists, _, err := readUnrevoked(tx, name)
		if err != nil {
			return err
		}
		if !exists {
			return api.NotFound("token", name)
		}
		return tx.Put(sqlite.Tokens, name, map[string]any{"revoked_ms": a.now().UnixMilli()})
	})
}

// readUnrevoked reports whether a token of this name exists and is not revoked. until is its end in Unix
// milliseconds, or 0.
func readUnrevoked(tx *sqlite.Tx, name string) (exists bool, until int64, err error) {
	row, found, err := tx.Get(sqlite.Tokens, name)
	if err != nil || !found {
		return false, 0, err
	}
	option, found, err := tx.Get(sqlite.Options, schema.OptionID(sqlite.Tokens.Name, name, "restrict_until_ms"))
	if found {
		until, _ = strconv.ParseInt(fmt.Sprint(sqlite.Options.Value(option, "value")), 10, 64) // 0 if it is invalid
	}
	revoked := sqlite.Tokens.Value(row, "revoked_ms")
	return revoked == nil || revoked == until, until, err
}

// FindToken returns the token with this hash, if it is valid. It does not block.
func (a *Tokens) FindToken(hash string) (api.Token, bool) {
	all := a.router.Snapshot().Tokens
	i := slices.IndexFunc(all, func(t mesh.Token) bool { return t.Hash == hash && a.invalidReason(t) == "" })
	if i < 0 {
		return api.Token{}, false
	}
	return viewToken(all[i]), true
}

// InvalidReason returns why the token with this hash is not valid, or "" if it is valid or unknown.
func (a *Tokens) InvalidReason(hash string) string {
	for _, t := range a.router.Snapshot().Tokens {
		if t.Hash == hash {
			return a.invalidReason(t)
		}
	}
	return ""
}

func (a *Tokens) invalidReason(t mesh.Token) string {
	switch {
	case !t.Revoked.IsZero():
		return fmt.Sprintf("the token %s was revoked at %s", t.Name, human.Time(t.Revoked))
	case !t.Until.IsZero() && !a.now().Before(t.Until):
		return fmt.Sprintf("the token %s expired at %s", t.Name, human.Time(t.Until))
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
