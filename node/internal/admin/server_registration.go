package admin

import (
	"bytes"
	"context"
	"fmt"
	"net/http"
	"net/netip"
	"net/url"
	"slices"

	"github.com/edgeproxy/edgeproxy/api"
	"github.com/edgeproxy/edgeproxy/internal/wire"
	"github.com/edgeproxy/edgeproxy/mesh"
)

const maxHeartbeatBytes = 4 << 10 // of the body

func (s *Server) register(w http.ResponseWriter, r *http.Request) {
	set, err := decode[api.Registration](http.MaxBytesReader(w, r.Body, maxBody))
	if err == nil && set.ID == nil {
		err = &mesh.FieldError{Field: "id", Message: "is missing; give the backend's ID"}
	}
	if err == nil {
		err = s.checkAgentApp(r.Context(), *set.ID, set.App)
	}
	if err != nil {
		s.respond(w, 0, nil, err)
		return
	}
	set.Failing, set.OwnAppOnly = api.PlainReason(set.Failing), agentApp(r.Context()) != ""
	set.From, set.ByOperator = r.RemoteAddr, seesSecrets(r)
	b, err := s.running.Register(r.Context(), set)
	if err == nil {
		s.log.Info().Str("backend", b.ID).Str("addr", b.Addr).Str("app", b.App).Msg("backend registered itself")
	}
	b.HealthCheck = visibleCheck(r, b.HealthCheck)
	s.respond(w, http.StatusCreated, b, withRequestField(api.Patch{Addr: set.Addr, IP: set.IP, Port: set.Port}, err, true))
}

func (s *Server) heartbeat(w http.ResponseWriter, r *http.Request) {
	var heartbeat api.Heartbeat
	body, err := readBody(w, r, maxHeartbeatBytes)
	if err == nil {
		heartbeat, err = decodeHeartbeat(body)
	}
	if err == nil {
		err = s.checkAgentApp(r.Context(), r.PathValue("id"), nil)
	}
	if err == nil && agentApp(r.Context()) != "" {
		err = s.running.checkHeartbeat(r.PathValue("id"), r.RemoteAddr)
	}
	if heartbeat.Addr = ""; err == nil && r.URL.Query().Get("addr") != "" {
		var at netip.AddrPort
		at, err = queryAddr(r.URL.Query())
		heartbeat.Addr = at.String()
	}
	if err == nil {
		heartbeat, err = s.running.Heartbeat(r.Context(), r.PathValue("id"), heartbeat)
	}
	s.respond(w, http.StatusOK, heartbeat, err)
}

// unregister handles a DELETE request that applies only to backends that registered themselves.
func (s *Server) unregister(ctx context.Context, id string, query url.Values) error {
	if only := query.Get("registered"); only != "true" {
		return &mesh.FieldError{Field: "registered", Message: fmt.Sprintf("this URL parameter has the invalid value %q: use true, or omit the parameter", only)}
	}
	at, err := queryAddr(query)
	if err != nil {
		return err
	}
	return s.running.Unregister(ctx, id, at)
}

// queryAddr returns the parameter addr, or the zero value if there is none.
func queryAddr(query url.Values) (at netip.AddrPort, err error) {
	if err := at.UnmarshalText([]byte(query.Get("addr"))); err != nil {
		return at, &mesh.FieldError{Field: "addr", Message: fmt.Sprintf("%q is not ip:port, such as 10.50.1.1:8080", query.Get("addr"))}
	}
	return netip.AddrPortFrom(at.Addr().Unmap(), at.Port()), nil // IPv4-mapped addresses are stored as IPv4
}

// decodeHeartbeat decodes the body of a heartbeat, which may be empty.
func decodeHeartbeat(body []byte) (heartbeat api.Heartbeat, err error) {
	if len(bytes.TrimSpace(body)) > 0 {
		heartbeat, err = decode[api.Heartbeat](bytes.NewReader(body))
	}
	heartbeat.Failing, heartbeat.TTL = api.PlainReason(heartbeat.Failing), 0
	return heartbeat, err
}

func (s *Server) reportAgent(w http.ResponseWriter, r *http.Request) {
	var found api.AgentBackends
	report, err := decode[api.AgentReport](http.MaxBytesReader(w, r.Body, maxHeartbeatBytes))
	if err == nil {
		report.Problem, report.From = api.PlainText(report.Problem, api.MaxProblemBytes), r.RemoteAddr
		found, err = s.running.ReportAgent(r.Context(), api.PlainText(r.PathValue("name"), mesh.MaxName), report)
	}
	app := agentApp(r.Context())
	found.Backends = wire.OrEmpty(slices.DeleteFunc(found.Backends, func(b api.AgentBackend) bool { return app != "" && b.App != app }))
	s.respond(w, http.StatusOK, found, err)
}

func (s *Server) checkSettings(w http.ResponseWriter, r *http.Request) {
	var settings api.CheckSettings
	query, err := parseParameters(r, "app", "type")
	id, app := r.PathValue("id"), query.Get("app")
	if err == nil {
		err = s.checkAgentApp(r.Context(), id, &app)
	}
	if err == nil {
		settings, err = s.running.CheckSettings(r.Context(), id, app, mesh.CheckKind(query.Get("type")))
	}
	s.respond(w, http.StatusOK, settings, err)
}

func (s *Server) askSleep(r *http.Request, q api.SleepQuestion) (api.SleepStep, error) {
	if err := s.checkAgentApp(r.Context(), r.PathValue("id"), nil); err != nil {
		return api.SleepStep{}, err
	}
	ctx, cancel := context.WithCancel(r.Context())
	defer cancel()
	defer context.AfterFunc(s.stopping, cancel)() // an upgrade must not wait for it
	return s.running.Parts.Sleepers.Ask(ctx, r.PathValue("id"), q)
}
