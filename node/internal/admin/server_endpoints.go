package admin

import (
	"context"
	"net/http"
	"net/http/pprof"
	"strings"

	"github.com/edgeproxy/edgeproxy/api"
	"github.com/edgeproxy/edgeproxy/internal/wire"
)

// An endpoint is a route of the API that needs a token.
type endpoint struct {
	pattern string // as for http.ServeMux
	role    string // that a token needs; RoleAdmin includes all others
	handler http.HandlerFunc
}

// endpoints returns all routes that need a token. None of them writes if a request asks for a dry run.
func (s *Server) endpoints() []endpoint {
	all := s.endpointsWithoutDryRun()
	for i, e := range all {
		if !strings.HasPrefix(e.pattern, "GET ") {
			all[i].handler = s.refuseDryRun(e.handler)
		}
	}
	return append(all, []endpoint{
		{"POST /api/v1/apply", api.RoleAdmin, s.apply},                                 // obeys dry_run
		{"POST /api/v1/confirm", api.RoleAdmin, withBody(s, http.StatusOK, s.confirm)}, // only reads
		{"POST /api/v1/query", api.RoleAdmin, s.query},                                 // only reads
	}...)
}

// endpointsWithoutDryRun returns the routes whose handlers do not know dry_run. A new route belongs here.
func (s *Server) endpointsWithoutDryRun() []endpoint {
	p := &s.running.Parts
	return []endpoint{
		{"GET /metrics", api.RoleRead, s.cfg.Metrics.ServeHTTP},

		{"GET /api/v1/backends", api.RoleRead, s.listBackends},
		{"POST /api/v1/backends", api.RoleAdmin, withBody(s, http.StatusCreated, s.createBackend)},
		{"GET /api/v1/backends/{id}", api.RoleRead, s.getBackend},
		{"PATCH /api/v1/backends/{id}", api.RoleAdmin, s.updateBackend},
		{"DELETE /api/v1/backends/{id}", api.RoleAgent, s.deleteBackend}, // only for backends that registered themselves
		{"POST /api/v1/register", api.RoleAgent, s.register},
		{"POST /api/v1/heartbeat/{id}", api.RoleAgent, s.heartbeat},
		{"POST /api/v1/agents/{name}", api.RoleAgent, s.reportAgent},
		{"GET /api/v1/checks/{id}", api.RoleAgent, s.checkSettings},
		{"POST /api/v1/sleep/{id}", api.RoleAgent, withBody(s, http.StatusOK, s.askSleep)},
		{"POST /api/v1/backends/{id}/wake", api.RoleAdmin, changeNamed(s, p.Sleepers.Wake, "id")},

		{"GET /api/v1/services", api.RoleRead, s.services},
		{"GET /api/v1/services/{app}", api.RoleRead, s.service},
		{"PATCH /api/v1/services/{app}", api.RoleAdmin, s.setService},
		{"DELETE /api/v1/services/{app}", api.RoleAdmin, s.deleteService},
		{"DELETE /api/v1/apps/{app}", api.RoleAdmin, s.deleteApp},
		{"POST /api/v1/services/{app}/accept", api.RoleAdmin, s.accept},
		{"POST /api/v1/cache/purge", api.RolePurge, s.purge},

		{"GET /api/v1/apps/{app}/release", api.RoleDeploy, s.ofOwnApp(s.getRelease)},
		{"PUT /api/v1/apps/{app}/release", api.RoleDeploy, s.ofOwnApp(withBody(s, http.StatusOK, s.switchRelease))},
		{"GET /api/v1/apps/{app}/release/backend", api.RoleDeploy, s.ofOwnApp(s.releaseBackend)},
		{"GET /api/v1/apps/{app}/release/requests", api.RoleDeploy, s.ofOwnApp(s.releaseRequests)},
		{"POST /api/v1/apps/{app}/release/copies", api.RoleAdmin, withBody(s, http.StatusCreated, s.addCopies)}, // names an address
		{"DELETE /api/v1/apps/{app}/release/copies", api.RoleAdmin, s.removeCopies},

		{"GET /api/v1/explain", api.RoleRead, s.explain},
		{"GET /api/v1/status", api.RoleRead, s.status},
		{"GET /api/v1/warnings", api.RoleRead, s.pastWarnings},
		{"GET /api/v1/load", api.RoleRead, sendValue(s, s.running.Load)},
		{"GET /api/v1/hour", api.RoleRead, s.hour},
		{"GET /api/v1/traffic", api.RoleRead, s.traffic},
		{"GET /api/v1/watch", api.RoleRead, s.watch},
		{"GET /api/v1/members", api.RoleRead, sendList(s, p.Mesh.Members)},
		{"GET /api/v1/pops", api.RoleRead, s.listPOPs},

		{"GET /api/v1/history", api.RoleAdmin, s.changes}, // contains addresses of clients
		{"POST /api/v1/undo", api.RoleAdmin, s.undo},
		{"GET /api/v1/export", api.RoleAdmin, s.export(api.POP.Export)}, // contains addresses of clients
		{"GET /api/v1/export/short", api.RoleAdmin, s.export(api.POP.ExportShort)},

		{"GET /api/v1/requests", api.RoleRead, s.requests}, // only for sums without paths and clients

		{"GET /api/v1/clients", api.RoleAdmin, s.clients}, // addresses are personal data
		{"POST /api/v1/clients/end", api.RoleAdmin, s.endClients},
		{"GET /api/v1/clients/limited", api.RoleAdmin, s.limitedClients},
		{"POST /api/v1/clients/unban", api.RoleAdmin, withBody(s, http.StatusOK, s.unbanClient)},
		{"GET /api/v1/client-rules", api.RoleAdmin, s.clientRules},
		{"POST /api/v1/client-rules", api.RoleAdmin, withBody(s, http.StatusCreated, s.setClientRule)},
		{"DELETE /api/v1/client-rules/{id}", api.RoleAdmin, s.deleteClientRule},

		{"GET /api/v1/certificates", api.RoleRead, s.certificates},
		{"POST /api/v1/certificates/renew", api.RoleAdmin, withBody(s, http.StatusAccepted, s.renewCertificates)},
		{"POST /api/v1/certificates/revoke", api.RoleAdmin, withBody(s, http.StatusOK, s.revokeCertificates)},

		{"GET /api/v1/alerts", api.RoleAdmin, sendList(s, p.Alerts.Alerts)},
		{"POST /api/v1/alerts", api.RoleAdmin, withBody(s, http.StatusCreated, s.addAlert)},
		{"DELETE /api/v1/alerts/{name}", api.RoleAdmin, changeNamed(s, p.Alerts.RemoveAlert, "name")},
		{"POST /api/v1/alerts/{name}/test", api.RoleAdmin, changeNamed(s, p.Alerts.TestAlert, "name")},

		{"GET /api/v1/tokens", api.RoleAdmin, sendList(s, p.Tokens.Tokens)},
		{"POST /api/v1/tokens", api.RoleAdmin, s.addToken},
		{"DELETE /api/v1/tokens/{name}", api.RoleAdmin, s.revokeToken},

		{"GET /api/v1/zones/records", api.RoleAdmin, sendList(s, p.DNSRecords.DNSRecords)},
		{"POST /api/v1/zones/records", api.RoleAdmin, changeDNSRecords(s, p.DNSRecords.AddDNSRecord)},
		{"POST /api/v1/zones/records/remove", api.RoleAdmin, changeDNSRecords(s, p.DNSRecords.RemoveDNSRecords)},

		{"GET /api/v1/query", api.RoleAdmin, s.query}, // can read hashes of tokens

		{"DELETE /api/v1/members/{node}", api.RoleAdmin, changeNamed(s, p.Mesh.Forget, "node")},
		{"POST /api/v1/members/forget", api.RoleAdmin, s.forgetAll},
		{"POST /api/v1/expel/cut-off", api.RoleAdmin, s.cutOff},
		{"POST /api/v1/expel/cancel", api.RoleAdmin, s.cancelCutOff},
		{"POST /api/v1/expel", api.RoleAdmin, withBody(s, http.StatusOK, s.expel)},
		{"POST /api/v1/pops/{node}/drain", api.RoleAdmin, s.drainPOP},
		{"POST /api/v1/pops/{node}/enable", api.RoleAdmin, changeNamed(s, p.POPs.Enable, "node")},
		{"GET /api/v1/zones", api.RoleAdmin, sendValue(s, s.running.Zones)},
		{"PUT /api/v1/zones/servers", api.RoleAdmin, s.setNameServers},
		{"POST /api/v1/leave", api.RoleAdmin, s.leave},
		{"POST /api/v1/upgrade", api.RoleAdmin, s.upgrade},
		{"GET /api/v1/settings", api.RoleAdmin, s.settings},

		{"GET /api/v1/keys", api.RoleAdmin, sendList(s, p.Mesh.Keys)},
		{"POST /api/v1/keys", api.RoleAdmin, withBody(s, http.StatusCreated, s.addKey)},
		{"POST /api/v1/keys/{id}/use", api.RoleAdmin, s.useKey},
		{"DELETE /api/v1/keys/{id}", api.RoleAdmin, s.removeKey},
		{"GET /api/v1/quarantine", api.RoleAdmin, sendList(s, p.Mesh.Quarantine)},
		{"POST /api/v1/quarantine/release", api.RoleAdmin, s.release},
		{"POST /api/v1/quarantine/drop", api.RoleAdmin, s.drop},

		{"GET /api/v1/wg", api.RoleAdmin, s.wgStatus},
		{"GET /api/v1/wg/files/{name}", api.RoleAdmin, s.exportWG},
		{"POST /api/v1/wg/rotate", api.RoleAdmin, sendValue(s, s.running.RotateWG)},
		{"GET /api/v1/wg/peers", api.RoleAdmin, s.wgPeers},
		{"POST /api/v1/wg/peers", api.RoleAdmin, withBody(s, http.StatusCreated, s.addWGPeer)},
		{"DELETE /api/v1/wg/peers/{name}", api.RoleAdmin, changeNamed(s, s.running.RemoveWGPeer, "name")},

		{"GET /api/v1/backup", api.RoleAdmin, s.backup},
		{"GET /debug/pprof/", api.RoleAdmin, pprof.Index},
		{"GET /debug/pprof/cmdline", api.RoleAdmin, pprof.Cmdline},
		{"GET /debug/pprof/profile", api.RoleAdmin, pprof.Profile},
		{"GET /debug/pprof/symbol", api.RoleAdmin, pprof.Symbol},
		{"GET /debug/pprof/trace", api.RoleAdmin, pprof.Trace},
	}
}

// sendValue returns a handler that responds with the result of read.
func sendValue[T any](s *Server, read func(context.Context) (T, error)) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		value, err := read(r.Context())
		s.respond(w, http.StatusOK, value, err)
	}
}

// sendList is like sendValue, and sends an empty list as [] instead of null.
func sendList[T any](s *Server, read func(context.Context) ([]T, error)) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		list, err := read(r.Context())
		s.respond(w, http.StatusOK, wire.OrEmpty(list), err)
	}
}

// changeNamed returns a handler that passes a wildcard of the path to change, and responds without content.
func changeNamed(s *Server, change func(context.Context, string) error, wildcard string) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		s.respondNoContent(w, change(r.Context(), r.PathValue(wildcard)))
	}
}

// withBody returns a handler that passes the JSON body to handle, and responds with the status code and the result.
func withBody[In, Out any](s *Server, code int, handle func(*http.Request, In) (Out, error)) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		var result Out
		body, err := decode[In](http.MaxBytesReader(w, r.Body, maxBody))
		if err == nil {
			result, err = handle(r, body)
		}
		s.respond(w, code, result, err)
	}
}
