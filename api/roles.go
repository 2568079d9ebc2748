package api

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
)

// Roles of tokens. RoleAdmin permits everything, like the token of the POP's settings.
const (
	RoleRead  = "read"  // permits to read everything that the web page shows
	RoleAgent = "agent" // permits to register backends and to send their heartbeats, for one app if the token has one
	RolePurge = "purge" // permits to purge the cache, of one app if the token has one
	RoleAdmin = "admin"

	RoleRequests = "requests" // permits what RoleRead does, and to see HTTP requests with their paths and clients
)

// allowedRoles contains all routes that need a token, with the roles besides RoleAdmin that permit
// them.
var allowedRoles = map[string][]string{
	"GET /metrics": {RoleRead},

	"GET /api/v1/backends":         {RoleRead},
	"POST /api/v1/backends":        nil,
	"GET /api/v1/backends/{id}":    {RoleRead},
	"PATCH /api/v1/backends/{id}":  nil,
	"DELETE /api/v1/backends/{id}": {RoleAgent}, // only for backends that registered themselves
	"POST /api/v1/register":        {RoleAgent},
	"POST /api/v1/heartbeat/{id}":  {RoleAgent},
	"POST /api/v1/agents/{name}":   {RoleAgent},
	"GET /api/v1/checks/{id}":      {RoleAgent},

	"GET /api/v1/services":          {RoleRead},
	"GET /api/v1/services/{app}":    {RoleRead},
	"PATCH /api/v1/services/{app}":  nil,
	"DELETE /api/v1/services/{app}": nil,
	"POST /api/v1/cache/purge":      {RolePurge},

	"GET /api/v1/explain": {RoleRead},
	"GET /api/v1/status":  {RoleRead},
	"GET /api/v1/load":    {RoleRead},
	"GET /api/v1/hour":    {RoleRead},
	"GET /api/v1/traffic": {RoleRead},
	"GET /api/v1/watch":   {RoleRead},
	"GET /api/v1/members": {RoleRead},
	"GET /api/v1/pops":    {RoleRead},
	"GET /api/v1/history": nil, // contains addresses of clients
	"POST /api/v1/undo":   nil,
	"GET /api/v1/export":  nil, // contains addresses of clients
	"POST /api/v1/apply":  nil,

	"GET /api/v1/requests": {RoleRead}, // only for sums without paths and clients

	"GET /api/v1/clients":              nil, // addresses are personal data
	"POST /api/v1/clients/end":         nil,
	"GET /api/v1/clients/limited":      nil,
	"POST /api/v1/clients/unban":       nil,
	"GET /api/v1/client-rules":         nil,
	"POST /api/v1/client-rules":        nil,
	"DELETE /api/v1/client-rules/{id}": nil,

	"GET /api/v1/certificates":         {RoleRead},
	"POST /api/v1/certificates/renew":  nil,
	"POST /api/v1/certificates/revoke": nil,

	"GET /api/v1/tokens":           nil,
	"POST /api/v1/tokens":          nil,
	"DELETE /api/v1/tokens/{name}": nil,

	"GET /api/v1/zones/records":         nil,
	"POST /api/v1/zones/records":        nil,
	"POST /api/v1/zones/records/remove": nil,

	"GET /api/v1/query":               nil, // can read hashes of tokens
	"POST /api/v1/query":              nil,
	"DELETE /api/v1/members/{node}":   nil,
	"POST /api/v1/members/forget":     nil,
	"POST /api/v1/expel/cut-off":      nil,
	"POST /api/v1/expel/cancel":       nil,
	"POST /api/v1/expel":              nil,
	"POST /api/v1/pops/{node}/drain":  nil,
	"POST /api/v1/pops/{node}/enable": nil,
	"GET /api/v1/zones":               nil,
	"PUT /api/v1/zones/servers":       nil,
	"POST /api/v1/leave":              nil,
	"POST /api/v1/upgrade":            nil,
	"GET /api/v1/keys":                nil,
	"POST /api/v1/keys":               nil,
	"POST /api/v1/keys/{id}/use":      nil,
	"DELETE /api/v1/keys/{id}":        nil,
	"GET /api/v1/quarantine":          nil,
	"POST /api/v1/quarantine/release": nil,
	"POST /api/v1/quarantine/drop":    nil,
	"GET /api/v1/wg":                  nil,
	"GET /api/v1/wg/files/{name}":     nil,
	"POST /api/v1/wg/rotate":          nil,
	"GET /api/v1/wg/peers":            nil,
	"POST /api/v1/wg/peers":           nil,
	"DELETE /api/v1/wg/peers/{name}":  nil,
	"GET /api/v1/backup":              nil,
	"GET /debug/pprof/":               nil,
	"GET /debug/pprof/cmdline":        nil,
	"GET /debug/pprof/profile":        nil,
	"GET /debug/pprof/symbol":         nil,
	"GET /debug/pprof/trace":          nil,
}

// mayUse reports whether the token permits a route.
func (t Token) mayUse(route string) bool {
	return t.Role == RoleAdmin || slices.Contains(allowedRoles[route], t.Role) || t.reads() && slices.Contains(allowedRoles[route], RoleRead)
}

// reads reports whether the token has the role RoleRead, or the one that extends it.
func (t Token) reads() bool { return t.Role == RoleRead || t.Role == RoleRequests }

// tokenKey is the context key for the Token of a request. Requests with the token of the settings
// have none.
type tokenKey struct{}

// agentApp returns the only app that the request's token is for, or "" if it is not limited to one.
func agentApp(ctx context.Context) string {
	if t, _ := ctx.Value(tokenKey{}).(Token); t.Role == RoleAgent {
		return t.App
	}
	return ""
}

// checkAgentApp returns an error if the request's token is for agents of another app than the
// backend's, or if the backend's app cannot be read. app is the app that the request sets for the
// backend, or nil.
func (s *Server) checkAgentApp(ctx context.Context, id string, app *string) error {
	own := agentApp(ctx)
	if own == "" {
		return nil
	}
	if app != nil && *app != own {
		return forbiddenError(fmt.Sprintf("this token is for backends of the app %s, not of %q", own, *app))
	}
	b, err := s.pop.Backend(ctx, id)
	if errors.Is(err, ErrNotFound) {
		return nil
	}
	if err == nil && b.App != own {
		err = forbiddenError(fmt.Sprintf("this token is for backends of the app %s, but backend %s belongs to the app %q", own, id, b.App))
	}
	return err
}

// forbiddenError is an error about an operation that the token does not permit.
type forbiddenError string

func (f forbiddenError) Error() string { return string(f) }

// isAgent reports whether the request's token has the role RoleAgent.
func isAgent(r *http.Request) bool {
	t, _ := r.Context().Value(tokenKey{}).(Token)
	return t.Role == RoleAgent
}
