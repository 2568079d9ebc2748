package admin

import (
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"time"

	"github.com/edgeproxy/edgeproxy/api"
)

const (
	// maxSQLBytes limits the body of a request. Queries has a lower limit for statements, with a
	// better error message.
	maxSQLBytes = 128 << 10
	// maxQueries is the number of queries at the same time. Each needs a CPU core, and memory until
	// the client has read the response.
	maxQueries = 2
	// queryWriteTimeout is the time that a client has to read the response.
	queryWriteTimeout = 10 * time.Second
)

// query runs the SQL statement from the parameter "sql" or from the body of a POST request.
func (s *Server) query(w http.ResponseWriter, r *http.Request) {
	if rejectCrossSite(w, r) {
		return
	}
	allowed := []string{"sql"}
	if r.Method == http.MethodPost {
		allowed = nil // the statement is in the body
	}
	query, err := parseParameters(r, allowed...)
	if err != nil {
		s.respond(w, 0, nil, err)
		return
	}
	sql := query.Get("sql")
	if r.Method == http.MethodPost {
		body, err := readBody(w, r, maxSQLBytes)
		if err != nil {
			s.respond(w, 0, nil, err)
			return
		}
		sql = string(body)
	}
	select {
	case s.runningQueries <- struct{}{}:
		defer func() { <-s.runningQueries }()
	default:
		s.respond(w, 0, nil, api.Unavailable(fmt.Sprintf("the limit of %d concurrent queries is reached: try again in a second", maxQueries)))
		return
	}
	result, err := s.cfg.Query(r.Context(), sql)
	_ = http.NewResponseController(w).SetWriteDeadline(time.Now().Add(queryWriteTimeout))
	if qe, ok := errors.AsType[*api.QueryError](err); ok {
		writeError(w, qe.Code, "", qe.Message)
		return
	}
	if err != nil {
		s.respond(w, 0, nil, err)
		return
	}
	w.Header().Set("Content-Type", "application/json")
	w.Header().Set("Cache-Control", "no-store")
	e := json.NewEncoder(w)
	e.SetEscapeHTML(false) // otherwise "<" has six bytes, and the size of the response is limited
	_ = e.Encode(result)   // fails only if the client has disconnected
}
