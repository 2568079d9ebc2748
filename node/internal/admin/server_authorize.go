package admin

import (
	"cmp"
	"context"
	"crypto/rand"
	"crypto/sha256"
	"crypto/subtle"
	"encoding/hex"
	"errors"
	"fmt"
	"net/http"
	"regexp"
	"strings"
	"time"

	"github.com/edgeproxy/edgeproxy/api"
	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/mesh/httproute"
)

// madeByMesh matches the secrets that addToken makes.
var madeByMesh = regexp.MustCompile(`^` + secretPrefix + `[a-z2-7]{26,}$`)

// authorize returns a handler that passes requests to their endpoints if their token permits it: the
// token of the settings and the run token permit all, a token of the mesh what its role permits. If the
// settings have no token, a request without a token of the mesh has RoleRead. It rejects the others with
// status 401 or 403.
//
// Such a POP ignores a token that does not look like one of the mesh. A monitor may send the api_token of
// other POPs, and a refusal would protect nothing, because the same request passes without the header.
func (s *Server) authorize(endpoints []endpoint) http.Handler {
	routes, roles := http.NewServeMux(), map[string]string{}
	for _, e := range endpoints {
		routes.Handle(e.pattern, e.handler)
		roles[e.pattern] = e.role
	}
	next := withForceNotes(jsonErrors(routes))
	settingsHash, runHash := hashToken(s.cfg.Token), hashToken(s.cfg.RunToken)
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		secret := bearerToken(r)
		if secret != "" {
			s.warnPlaintextToken(r)
		}
		hash := hashToken(secret)
		t, valid := s.findToken(hash)
		reason := ""
		if !valid {
			reason = s.invalidReason(secret, hash)
		}
		_, pattern := routes.Handler(r)
		role := cmp.Or(roles[pattern], api.RoleAdmin)
		if isFromAgent := role == api.RoleAgent && r.Method == http.MethodPost; isFromAgent {
			s.running.Parts.Warnings.RecordAgentToken(hash, heartbeatID(r))
		}
		switch {
		case secret != "" && (isSameHash(hash, settingsHash) || isSameHash(hash, runHash)):
			next.ServeHTTP(w, withAuthor(r, ""))
		case s.cfg.Token == "" && !valid && reason == "" && role == api.RoleRead:
			next.ServeHTTP(w, r.WithContext(context.WithValue(r.Context(), tokenKey{}, anonymous)))
		case !valid:
			writeUnauthorized(w, reason)
		case !hasRole(t, role):
			writeForbidden(w, t, role)
		default:
			ctx := context.WithValue(r.Context(), tokenKey{}, t)
			ctx = context.WithValue(ctx, revokedKey{}, func() bool {
				current, valid := s.findToken(hash)
				return !valid || !hasRole(current, role)
			})
			next.ServeHTTP(w, withAuthor(r.WithContext(ctx), t.Name))
		}
	})
}

// heartbeatID returns the ID of the backend if a request is a heartbeat, and otherwise "".
func heartbeatID(r *http.Request) string {
	if id, isHeartbeat := strings.CutPrefix(r.URL.Path, "/api/v1/heartbeat/"); isHeartbeat {
		return id
	}
	return ""
}

// isSameHash compares in constant time. All hashes have the same length, so it does not reveal that of a token.
func isSameHash(a, b string) bool { return subtle.ConstantTimeCompare([]byte(a), []byte(b)) == 1 }

// bearerToken returns the bearer token of a request, or "" if it has none.
func bearerToken(r *http.Request) string {
	scheme, token, _ := strings.Cut(r.Header.Get("Authorization"), " ")
	if !strings.EqualFold(scheme, "Bearer") {
		return ""
	}
	return strings.TrimSpace(token)
}

// findToken returns the valid token of the mesh that has this hash. The empty secret is never one.
func (s *Server) findToken(hash string) (api.Token, bool) {
	if hash == hashToken("") {
		return api.Token{}, false
	}
	return s.running.Parts.Tokens.FindToken(hash)
}

// invalidReason returns why a secret is not valid, or "" if nothing shows that it was a token of a mesh. Its
// form counts too, because the mesh forgets a revoked token when its name is used again.
func (s *Server) invalidReason(secret, hash string) string {
	if reason := s.running.Parts.Tokens.InvalidReason(hash); reason != "" {
		return reason
	}
	if madeByMesh.MatchString(secret) {
		return "this POP does not know the token: it was replaced, belongs to another mesh, or is not replicated yet"
	}
	return ""
}

// writeUnauthorized answers with status 401. If there is a reason, it is sent for the field "token".
func writeUnauthorized(w http.ResponseWriter, reason string) {
	w.Header().Set("WWW-Authenticate", `Bearer realm="edgeproxy"`)
	if reason != "" {
		writeError(w, http.StatusUnauthorized, "token", reason+`; "edgeproxy token add" creates a new token`)
		return
	}
	writeError(w, http.StatusUnauthorized, "", `missing or wrong token: send "Authorization: Bearer" with a token from "sudo edgeproxy token add", or with the POP's api_token`)
}

// writeForbidden answers with status 403. It names RoleAdmin beside the route's role, because a route may permit that role only some requests.
func writeForbidden(w http.ResponseWriter, t api.Token, routeRole string) {
	roles := api.RoleAdmin
	if routeRole != api.RoleAdmin {
		roles = routeRole + " or " + api.RoleAdmin
	}
	cause := fmt.Sprintf("the token %s has the role %s, which does not allow this request", t.Name, t.Role)
	writeError(w, http.StatusForbidden, "", cause+": use a token with the role "+roles+", or the POP's EDGEPROXY_API_TOKEN")
}

// hasRole reports whether the token has a role, or one that includes it.
func hasRole(t api.Token, role string) bool {
	return t.Role == role || t.Role == api.RoleAdmin || includedRoles[t.Role] == role
}

// includedRoles has the role that each of these roles includes.
var includedRoles = map[string]string{api.RoleRequests: api.RoleRead, api.RoleDeploy: api.RolePurge}

// anonymous is the Token of a request without one, at a POP without api_token.
var anonymous = api.Token{Role: api.RoleRead}

// tokenKey is the context key for the Token of a request. Requests with the token of the settings
// or the run token have none.
type tokenKey struct{}

// agentApp returns the only app that the request's token is for, or "" if it is not limited to one.
func agentApp(ctx context.Context) string {
	if t, _ := ctx.Value(tokenKey{}).(api.Token); t.Role == api.RoleAgent {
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
	if errors.Is(err, api.ErrNotFound) {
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
	t, _ := r.Context().Value(tokenKey{}).(api.Token)
	return t.Role == api.RoleAgent
}

// seesSecrets reports whether the request may change rows, and so may read all of them.
func seesSecrets(r *http.Request) bool {
	t, limited := r.Context().Value(tokenKey{}).(api.Token)
	return !limited || t.Role == api.RoleAdmin
}

// hideSecrets removes hashes, the values of request headers and the texts that checks send, unless the request may see them.
func hideSecrets(r *http.Request, services []api.Service) {
	if !seesSecrets(r) {
		for i := range services {
			services[i].Routes = httproute.ForPeople(services[i].Routes).Map()
			services[i].HealthCheck = visibleCheck(r, services[i].HealthCheck)
		}
	}
}

// visibleCheck returns a health check as the request may see it.
func visibleCheck(r *http.Request, text string) string {
	if text == "" || seesSecrets(r) {
		return text
	}
	check, _ := mesh.ParseCheck(text) // the POP has formatted it
	return check.WithoutSecrets().String()
}

// secretPrefix begins the secret of every token of the mesh.
const secretPrefix = "edgeproxy_"

// revokedKey is the context key for a func() bool that reports whether the request's token has been
// revoked or has ended since the request started. Requests with the token of the settings have none.
type revokedKey struct{}

// hashToken returns the SHA-256 hash of a token in hexadecimal.
func hashToken(token string) string {
	sum := sha256.Sum256([]byte(token))
	return hex.EncodeToString(sum[:])
}

// addToken creates a token with a random secret. Only the hash is stored.
func (s *Server) addToken(w http.ResponseWriter, r *http.Request) {
	t, err := decode[api.Token](http.MaxBytesReader(w, r.Body, maxBody))
	if err == nil {
		t.Created, t.Revoked = time.Time{}, time.Time{} // cannot be set by a request
		t.Role = cmp.Or(t.Role, api.RoleRead)
		t.Secret = secretPrefix + strings.ToLower(rand.Text())
		err = s.running.checkRoleIsKnown(t.Role)
	}
	if err == nil {
		err = s.running.Parts.Tokens.AddToken(r.Context(), t, hashToken(t.Secret))
	}
	if err == nil {
		s.log.Info().Str("token", t.Name).Str("role", t.Role).Msg("token added through the admin API")
		stored, _ := s.running.Parts.Tokens.FindToken(hashToken(t.Secret))
		t.Until, t.For, t.Force = stored.Until, 0, false
	}
	s.respond(w, http.StatusCreated, t, err)
}

func (s *Server) revokeToken(w http.ResponseWriter, r *http.Request) {
	name := r.PathValue("name")
	err := s.running.Parts.Tokens.RevokeToken(r.Context(), name)
	if err == nil {
		s.log.Info().Str("token", name).Msg("token revoked through the admin API")
	}
	s.respondNoContent(w, err)
}
