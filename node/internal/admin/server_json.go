package admin

import (
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"net/http"
	"net/url"
	"reflect"
	"slices"
	"strconv"
	"strings"

	"github.com/edgeproxy/edgeproxy/api"
	"github.com/edgeproxy/edgeproxy/internal/human"
	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/node/internal/registry"
)

// parseParameters returns the parameters of the URL. It fails if there is one that is not allowed:
// a misspelled filter must not select everything.
func parseParameters(r *http.Request, allowed ...string) (url.Values, error) {
	query, err := url.ParseQuery(r.URL.RawQuery)
	if err != nil {
		return nil, &mesh.FieldError{Message: "invalid URL parameters: " + err.Error()}
	}
	for _, name := range slices.Sorted(maps.Keys(query)) {
		if !slices.Contains(allowed, name) {
			return nil, &mesh.FieldError{Field: name, Message: "unknown parameter in the URL; allowed parameters: " + cmp.Or(strings.Join(allowed, ", "), "none")}
		}
	}
	return query, nil
}

// respond sends body with the status code, or an error with the status that fits err. It logs
// errors that have no status of their own.
func (s *Server) respond(w http.ResponseWriter, code int, body any, err error) {
	if err == nil {
		writeJSON(w, code, body)
		return
	}
	if fe, ok := errors.AsType[*mesh.FieldError](err); ok {
		writeError(w, http.StatusBadRequest, fe.Field, fe.Message)
		return
	}
	switch {
	case errors.As(err, new(forbiddenError)), errors.Is(err, registry.ErrOtherApp):
		code = http.StatusForbidden
	case errors.As(err, new(*http.MaxBytesError)):
		code = http.StatusRequestEntityTooLarge
	case errors.Is(err, errBody):
		code = http.StatusBadRequest
	case errors.Is(err, api.ErrNotFound):
		code = http.StatusNotFound
	case errors.Is(err, api.ErrExists), errors.Is(err, api.ErrConflict):
		code = http.StatusConflict
	case errors.Is(err, api.ErrUnavailable):
		code = http.StatusServiceUnavailable
	default:
		code = http.StatusInternalServerError
		s.log.Error().Err(err).Msg("admin API request failed")
	}
	writeError(w, code, "", err.Error())
}

var errBody = errors.New("request body")

// readBody reads the body of a request. It returns an error that wraps errBody if the body has more
// than maxBytes bytes or is incomplete.
func readBody(w http.ResponseWriter, r *http.Request, maxBytes int64) ([]byte, error) {
	body, err := io.ReadAll(http.MaxBytesReader(w, r.Body, maxBytes))
	if errors.As(err, new(*http.MaxBytesError)) {
		return nil, fmt.Errorf("%w is longer than %d bytes, the admin API's limit: %w", errBody, maxBytes, err)
	}
	if err != nil {
		return nil, fmt.Errorf("%w is incomplete, the admin API could not read it to the end: %w", errBody, err)
	}
	return body, nil
}

// decode reads one JSON object. It returns a *mesh.FieldError for a field that is unknown or has
// the wrong type. Other errors wrap errBody.
func decode[T any](body io.Reader) (T, error) {
	var value T
	d := json.NewDecoder(body)
	d.DisallowUnknownFields()
	err := d.Decode(&value)
	if err == nil {
		if _, tokenErr := d.Token(); tokenErr != io.EOF {
			err = errors.New("the body contains more than one JSON value")
		}
	}
	if te, ok := errors.AsType[*json.UnmarshalTypeError](err); ok {
		mismatch := fmt.Sprintf("is a JSON %s, want %s", te.Value, jsonTypeName(te.Type.Kind()))
		if te.Field == "" {
			return value, fmt.Errorf("%w %s", errBody, mismatch)
		}
		return value, &mesh.FieldError{Field: te.Field, Message: mismatch}
	}
	if err == io.EOF {
		return value, fmt.Errorf("%w is empty, want a JSON object", errBody)
	}
	if err != nil {
		if name, ok := strings.CutPrefix(err.Error(), "json: unknown field "); ok {
			name = strings.Trim(name, `"`)
			return value, &mesh.FieldError{Field: name, Message: "unknown field" + suggestField[T](name)}
		}
		if errors.As(err, new(*http.MaxBytesError)) {
			return value, fmt.Errorf("%w is longer than %d bytes, the admin API's limit: %w", errBody, maxBody, err)
		}
		return value, fmt.Errorf("%w is not the expected JSON object: %w", errBody, err)
	}
	return value, nil
}

// jsonTypeName returns what the API's documentation calls a type.
func jsonTypeName(k reflect.Kind) string {
	switch k {
	case reflect.Struct, reflect.Map:
		return "an object"
	case reflect.Slice, reflect.Array:
		return "a list"
	case reflect.String:
		return "a string"
	case reflect.Bool:
		return "true or false"
	case reflect.Float64:
		return "a number"
	}
	return "a whole number"
}

// writeJSON sends v as JSON with the status code.
func writeJSON(w http.ResponseWriter, code int, v any) {
	body, err := json.Marshal(v)
	if err != nil {
		writeError(w, http.StatusInternalServerError, "", err.Error())
		return
	}
	w.Header().Set("Content-Type", "application/json")
	w.Header().Set("Cache-Control", "no-store")
	w.WriteHeader(code)
	_, _ = w.Write(append(body, '\n')) // fails only if the client has disconnected
}

func writeError(w http.ResponseWriter, code int, field, message string) {
	writeJSON(w, code, api.Error{Error: message, Field: field})
}

// jsonErrors returns a handler that serves mux. If mux has no handler for a request, it sends the
// error as JSON instead of plain text.
func jsonErrors(mux *http.ServeMux) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if _, pattern := mux.Handler(r); pattern != "" {
			mux.ServeHTTP(w, r)
			return
		}
		rec := &textRecorder{header: w.Header()}
		mux.ServeHTTP(rec, r)
		writeError(w, rec.code, "", fmt.Sprintf("%s %s: %s", r.Method, r.URL.Path, strings.ToLower(strings.TrimSpace(rec.body.String()))))
	})
}

// textRecorder is a ResponseWriter that keeps the status code and the body.
type textRecorder struct {
	header http.Header
	code   int
	body   bytes.Buffer
}

func (p *textRecorder) Header() http.Header { return p.header }

func (p *textRecorder) WriteHeader(code int) { p.code = code }

func (p *textRecorder) Write(b []byte) (int, error) { return p.body.Write(b) }

// parseLimit returns the parameter "limit", or 0 if there is none. It fails if the value is not a
// number above 0.
func parseLimit(query url.Values) (int, error) {
	text := query.Get("limit")
	if text == "" {
		return 0, nil
	}
	limit, err := strconv.Atoi(text)
	if err != nil || limit < 1 {
		return 0, &mesh.FieldError{Field: "limit", Message: strconv.Quote(text) + " is not a number above 0"}
	}
	return limit, nil
}

// listFields are the fields of patches that have text with commas. A request can also give them as arrays.
var listFields = []string{"listen", "sni", "add_sni", "remove_sni", "alpn", "maintenance_except", "end_connections", "unset"}

// decodePatch is like decode, and also accepts lists as arrays, as responses have them.
func decodePatch[P any](w http.ResponseWriter, r *http.Request) (patch P, err error) {
	body, err := readBody(w, r, maxBody)
	if err != nil {
		return patch, err
	}
	var fields map[string]json.RawMessage
	if json.Unmarshal(body, &fields) != nil {
		return decode[P](bytes.NewReader(body)) // describes the mistake
	}
	for _, name := range listFields {
		var list []string
		if json.Unmarshal(fields[name], &list) == nil && list != nil {
			fields[name], _ = json.Marshal(strings.Join(list, ","))
		}
	}
	body, _ = json.Marshal(fields) // all values are valid JSON
	return decode[P](bytes.NewReader(body))
}

// jsonKeys returns the JSON keys of the struct T.
func jsonKeys[T any]() (keys []string) {
	for _, field := range reflect.VisibleFields(reflect.TypeFor[T]()) {
		if key, _, _ := strings.Cut(field.Tag.Get("json"), ","); key != "" && key != "-" {
			keys = append(keys, key)
		}
	}
	return keys
}

// suggestField returns a question with the keys of T that have the words of name, or else with the nearest key.
// It returns "" if no key is similar.
func suggestField[T any](name string) string {
	words := "_" + strings.ReplaceAll(strings.ToLower(name), "-", "_") + "_"
	longer := slices.DeleteFunc(jsonKeys[T](), func(key string) bool { return !strings.Contains("_"+key+"_", words) })
	return human.DidYouMean(cmp.Or(strings.Join(longer, " or "), human.Nearest(name, slices.Values(jsonKeys[T]()))))
}

// respondNoContent sends status 204, or an error with the status that fits err.
func (s *Server) respondNoContent(w http.ResponseWriter, err error) {
	if err != nil {
		s.respond(w, 0, nil, err)
		return
	}
	w.WriteHeader(http.StatusNoContent)
}
