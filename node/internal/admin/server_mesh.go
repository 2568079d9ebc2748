package admin

import (
	"fmt"
	"net/http"

	"github.com/edgeproxy/edgeproxy/api"
	"github.com/edgeproxy/edgeproxy/internal/wire"
	"github.com/edgeproxy/edgeproxy/mesh"
)

func (s *Server) leave(w http.ResponseWriter, r *http.Request) {
	s.respondNoContent(w, s.running.Parts.Process.Leave(r.Context()))
}

func (s *Server) upgrade(w http.ResponseWriter, r *http.Request) {
	up, err := s.running.Parts.Process.Upgrade(r.Context())
	s.respond(w, http.StatusAccepted, up, err)
}

func (s *Server) addKey(r *http.Request, body api.AddKeyRequest) (api.ClusterKey, error) {
	return s.running.Parts.Mesh.AddKey(r.Context(), body.Key)
}

func (s *Server) useKey(w http.ResponseWriter, r *http.Request) {
	s.respondNoContent(w, s.running.Parts.Mesh.UseKey(r.Context(), r.PathValue("id"), isForced(r)))
}

func (s *Server) removeKey(w http.ResponseWriter, r *http.Request) {
	s.respondNoContent(w, s.running.Parts.Mesh.RemoveKey(r.Context(), r.PathValue("id"), isForced(r)))
}

func (s *Server) release(w http.ResponseWriter, r *http.Request) {
	body, err := decode[api.RowRequest](http.MaxBytesReader(w, r.Body, maxBody))
	if err == nil {
		err = s.running.Parts.Mesh.Release(r.Context(), body.Row)
	}
	s.respondNoContent(w, err)
}

func (s *Server) drop(w http.ResponseWriter, r *http.Request) {
	body, err := decode[api.RowRequest](http.MaxBytesReader(w, r.Body, maxBody))
	if err == nil {
		err = s.running.Parts.Mesh.Drop(r.Context(), body.Row)
	}
	s.respondNoContent(w, err)
}

// backup sends a copy of the database. If that fails after the first bytes, it aborts the
// connection, so that the client does not take a part for the whole copy.
func (s *Server) backup(w http.ResponseWriter, r *http.Request) {
	out := &backupWriter{ResponseWriter: w}
	err := WriteStoreBackup(r.Context(), s.running.Parts.DB.Store(), out)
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

const (
	maxRemovals = 256 // POPs in one request
	maxNodeName = 128 // bytes, as in the membership
)

// decodeNodes reads a NodesRequest.
func decodeNodes(w http.ResponseWriter, r *http.Request) ([]string, error) {
	body, err := decode[api.NodesRequest](http.MaxBytesReader(w, r.Body, maxBody))
	if err == nil {
		err = checkNodes(body.Nodes)
	}
	return body.Nodes, err
}

func checkNodes(nodes []string) error {
	if len(nodes) == 0 || len(nodes) > maxRemovals {
		return &mesh.FieldError{Field: "nodes", Message: fmt.Sprintf("the list has %d POP names: give 1 to %d names", len(nodes), maxRemovals)}
	}
	for _, name := range nodes {
		if name == "" || len(name) > maxNodeName {
			return &mesh.FieldError{Field: "nodes", Message: fmt.Sprintf("%.64q is not a valid POP name: it must be 1 to %d bytes long", name, maxNodeName)}
		}
	}
	return nil
}

func (s *Server) forgetAll(w http.ResponseWriter, r *http.Request) {
	nodes, err := decodeNodes(w, r)
	if err == nil {
		err = s.running.Parts.Mesh.ForgetAll(r.Context(), nodes)
	}
	s.respondNoContent(w, err)
}

func (s *Server) cutOff(w http.ResponseWriter, r *http.Request) {
	var plan api.Expulsion
	nodes, err := decodeNodes(w, r)
	if err == nil {
		plan, err = s.running.Parts.Mesh.CutOff(r.Context(), nodes)
	}
	s.respond(w, http.StatusOK, plan, err)
}

func (s *Server) cancelCutOff(w http.ResponseWriter, r *http.Request) {
	nodes, err := decodeNodes(w, r)
	if err == nil {
		err = s.running.Parts.Mesh.CancelCutOff(r.Context(), nodes)
	}
	s.respondNoContent(w, err)
}

func (s *Server) expel(r *http.Request, plan api.Expulsion) (api.Expulsion, error) {
	if err := checkNodes(plan.Nodes); err != nil {
		return plan, err
	}
	return s.running.Parts.Mesh.Expel(r.Context(), plan)
}

func (s *Server) drainPOP(w http.ResponseWriter, r *http.Request) {
	var d api.Drain
	var err error
	if r.ContentLength != 0 {
		d, err = decode[api.Drain](http.MaxBytesReader(w, r.Body, maxBody))
	}
	if err == nil {
		err = s.running.Parts.POPs.Drain(r.Context(), r.PathValue("node"), d)
	}
	s.respondNoContent(w, err)
}

func (s *Server) exportWG(w http.ResponseWriter, r *http.Request) {
	v, err := s.running.Parts.Overlay.Export(r.PathValue("name"))
	s.respond(w, http.StatusOK, v, err)
}

func (s *Server) addWGPeer(r *http.Request, p api.WGPeer) (api.WGPeer, error) {
	return s.running.AddWGPeer(r.Context(), p)
}

func (s *Server) wgStatus(w http.ResponseWriter, _ *http.Request) {
	status, err := s.running.Parts.Overlay.Status()
	s.respond(w, http.StatusOK, status, err)
}

func (s *Server) wgPeers(w http.ResponseWriter, _ *http.Request) {
	writeJSON(w, http.StatusOK, wire.OrEmpty(s.running.Parts.Overlay.Peers()))
}

func (s *Server) listPOPs(w http.ResponseWriter, _ *http.Request) {
	writeJSON(w, http.StatusOK, wire.OrEmpty(s.running.Parts.POPs.List()))
}
