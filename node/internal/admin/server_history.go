package admin

import (
	"context"
	"fmt"
	"net/http"
	"strconv"
	"strings"
	"time"

	"github.com/edgeproxy/edgeproxy/api"
	"github.com/edgeproxy/edgeproxy/crdt/history"
	"github.com/edgeproxy/edgeproxy/internal/force"
	"github.com/edgeproxy/edgeproxy/internal/human"
	"github.com/edgeproxy/edgeproxy/internal/wire"
	"github.com/edgeproxy/edgeproxy/mesh"
)

// watchEffects is called before a change whose response has no place for warnings. The function that it returns is
// called after the change, and sets the headers.
func (s *Server) watchEffects(w http.ResponseWriter, backends ...string) func() {
	effects := s.running.WatchEffects(backends...)
	return func() {
		warnings, notes := effects()
		w.Header()[api.HeaderWarning] = warnings
		w.Header()[api.HeaderNote] = append(w.Header()[api.HeaderNote], notes...)
	}
}

// isForced reports whether a request without a JSON body has the parameter force.
func isForced(r *http.Request) bool { return r.FormValue("force") == "true" }

// withForceNotes returns a handler that passes a request to next, and sends a note for each refusal that force has lifted.
func withForceNotes(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		ctx := force.WithReport(r.Context(), func(note string) { w.Header().Add(api.HeaderNote, note) })
		next.ServeHTTP(w, r.WithContext(ctx))
	})
}

// withAuthor returns r with the author of its changes in the context, for the history. token is the
// name of the request's token, or "" if it has none.
func withAuthor(r *http.Request, token string) *http.Request {
	a := history.Author{Name: token, Via: history.ViaAPI}
	if user := r.Header.Get(api.HeaderUser); user != "" {
		a.Via = history.ViaCLI
		if token == "" {
			a.Name = mesh.Shorten(user, 128)
		}
	}
	return r.WithContext(history.WithAuthor(r.Context(), a))
}

func (s *Server) changes(w http.ResponseWriter, r *http.Request) {
	query, err := parseParameters(r, "change", "since", "table", "id", "limit")
	q := api.ChangeQuery{Change: query.Get("change"), Table: query.Get("table"), ID: query.Get("id")}
	if text := query.Get("since"); err == nil && text != "" {
		if q.Since, err = human.ParseDuration(text); err != nil || q.Since < 0 {
			err = &mesh.FieldError{Field: "since", Message: strconv.Quote(text) + " is not a duration, such as 90s, 15m or 24h"}
		}
	}
	if err == nil {
		q.Limit, err = parseLimit(query)
	}
	var changes []api.Change
	if err == nil {
		changes, err = s.running.Changes(r.Context(), q)
	}
	s.respond(w, http.StatusOK, wire.OrEmpty(changes), err)
}

// maxUndone is the number of changes that the store can undo at once.
const maxUndone = 100

func (s *Server) undo(w http.ResponseWriter, r *http.Request) {
	body, err := decode[api.Undo](http.MaxBytesReader(w, r.Body, maxBody))
	if err == nil && len(body.Changes) == 0 {
		err = &mesh.FieldError{Field: "changes", Message: "the list is empty: give the changes to undo; GET /api/v1/history lists the changes"}
	}
	if n := len(body.Changes); n > maxUndone {
		err = &mesh.FieldError{Field: "changes", Message: fmt.Sprintf("%d changes are too many for one undo: the limit is %d", n, maxUndone)}
	}
	var undone api.Undone
	start := time.Now()
	if err == nil {
		undone, err = s.running.Undo(r.Context(), body)
	}
	if err == nil && undone.Change != "" {
		undone.Warnings = append(undone.Warnings, s.running.Parts.Losses.WarningsSince(r.Context(), start)...)
		s.log.Info().Str("undone", strings.Join(body.Changes, " ")).Str("change", undone.Change).Int("rows", undone.Rows).Msg("an admin API request has undone earlier changes")
	}
	s.respond(w, http.StatusOK, undone, err)
}

func (s *Server) confirm(r *http.Request, c api.Confirm) (api.Confirmed, error) {
	if most := api.MaxConfirmWait.Milliseconds(); c.Wait < 0 || c.Wait > most {
		return api.Confirmed{}, &mesh.FieldError{Field: "wait_ms", Message: fmt.Sprintf("%d is not between 0 and %d", c.Wait, most)}
	}
	return s.running.Parts.Confirmer.Confirm(r.Context(), c)
}

// export returns a handler that sends the file that read returns.
func (s *Server) export(read func(api.POP, context.Context) ([]byte, error)) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		file, err := read(s.pop, r.Context())
		if err != nil {
			s.respond(w, 0, nil, err)
			return
		}
		w.Header().Set("Content-Type", "application/yaml")
		_, _ = w.Write(file) // the client has gone
	}
}

func (s *Server) apply(w http.ResponseWriter, r *http.Request) {
	opts, err := parseApplyOptions(r)
	var file []byte
	if err == nil {
		file, err = readBody(w, r, api.MaxMeshFile)
	}
	var applied api.Applied
	start := time.Now()
	if err == nil {
		applied, err = s.pop.Apply(r.Context(), file, opts)
	}
	if applied.Refused {
		s.respond(w, http.StatusUnprocessableEntity, applied, err)
		return
	}
	if err == nil && !opts.DryRun && len(applied.Differences) > 0 {
		applied.Warnings = append(applied.Warnings, s.running.Parts.Losses.WarningsSince(r.Context(), start)...)
		s.log.Info().Str("change", applied.Change).Int("entries", len(applied.Differences)).Msg("rows of a YAML file applied through the admin API")
	}
	s.respond(w, http.StatusOK, applied, err)
}

func parseApplyOptions(r *http.Request) (opts api.ApplyOptions, err error) {
	query, err := parseParameters(r, "dry_run", "prune", "force", "fail_on_warning")
	fields := map[string]*bool{"dry_run": &opts.DryRun, "prune": &opts.Prune, "force": &opts.Force, "fail_on_warning": &opts.FailOnWarning}
	for name := range query {
		*fields[name], err = strconv.ParseBool(query.Get(name))
		if err != nil {
			return opts, &mesh.FieldError{Field: name, Message: "the URL parameter must be true or false"}
		}
	}
	opts.DryRun = opts.DryRun || asksForDryRun(r.URL.RawQuery) // the parameter can be there twice
	return opts, err
}
