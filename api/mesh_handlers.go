package api

import "net/http"

func (s *Server) leave(w http.ResponseWriter, r *http.Request) {
	s.respondNoContent(w, s.cfg.Mesh.Leave(r.Context()))
}

func (s *Server) upgrade(w http.ResponseWriter, r *http.Request) {
	up, err := s.cfg.Mesh.Upgrade(r.Context())
	s.respond(w, http.StatusAccepted, up, err)
}

// addKeyRequest is the body of POST /api/v1/keys.
type addKeyRequest struct {
	Key string `json:"key"`
}

func (s *Server) addKey(r *http.Request, body addKeyRequest) (ClusterKey, error) {
	return s.cfg.Mesh.AddKey(r.Context(), body.Key)
}

func (s *Server) useKey(w http.ResponseWriter, r *http.Request) {
	s.respondNoContent(w, s.cfg.Mesh.UseKey(r.Context(), r.PathValue("id"), r.FormValue("force") == "true"))
}

func (s *Server) removeKey(w http.ResponseWriter, r *http.Request) {
	s.respondNoContent(w, s.cfg.Mesh.RemoveKey(r.Context(), r.PathValue("id"), r.FormValue("force") == "true"))
}

// rowRequest is the body of a request about a quarantined record. The row is not in the path,
// because its name can contain any characters.
type rowRequest struct {
	Row string `json:"row"`
}

func (s *Server) release(w http.ResponseWriter, r *http.Request) {
	body, err := decode[rowRequest](http.MaxBytesReader(w, r.Body, maxBody))
	if err == nil {
		err = s.cfg.Mesh.Release(r.Context(), body.Row)
	}
	s.respondNoContent(w, err)
}

func (s *Server) drop(w http.ResponseWriter, r *http.Request) {
	body, err := decode[rowRequest](http.MaxBytesReader(w, r.Body, maxBody))
	if err == nil {
		err = s.cfg.Mesh.Drop(r.Context(), body.Row)
	}
	s.respondNoContent(w, err)
}

// backup sends a copy of the database. If that fails after the first bytes, it aborts the
// connection, so that the client does not take a part for the whole copy.
func (s *Server) backup(w http.ResponseWriter, r *http.Request) {
	out := &backupWriter{ResponseWriter: w}
	err := s.cfg.Mesh.Backup(r.Context(), out)
	if err != nil && !out.written {
		s.respond(w, 0, nil, err)
	} else if err != nil {
		s.log.Warn().Err(err).Msg("backup download through the admin API was interrupted, the client's copy is incomplete")
		panic(http.ErrAbortHandler)
	}
}

// backupWriter sets the headers of a backup at the first write, so that an error before it can
// still be sent as JSON.
type backupWriter struct {
	http.ResponseWriter
	written bool // the response has begun
}

func (f *backupWriter) Write(b []byte) (int, error) {
	if !f.written {
		f.written = true
		f.Header().Set("Content-Type", "application/vnd.sqlite3")
		f.Header().Set("Cache-Control", "no-store")
	}
	return f.ResponseWriter.Write(b)
}

// respondNoContent sends status 204, or an error with the status that fits err.
func (s *Server) respondNoContent(w http.ResponseWriter, err error) {
	if err != nil {
		s.respond(w, 0, nil, err)
		return
	}
	w.WriteHeader(http.StatusNoContent)
}
