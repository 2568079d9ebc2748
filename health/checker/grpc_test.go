package checker

import (
	"cmp"
	"io"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"strings"
	"testing"

	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/rs/zerolog"
)

// serveHealth is a health service that answers by the name in the request.
func serveHealth(w http.ResponseWriter, r *http.Request) {
	body, _ := io.ReadAll(r.Body)
	if r.URL.Path != "/grpc.health.v1.Health/Check" || r.Header.Get("Content-Type") != "application/grpc" || r.ProtoMajor != 2 || r.Host != "rpc.example" {
		w.WriteHeader(http.StatusBadRequest)
		return
	}
	switch string(body) {
	case "\x00\x00\x00\x00\x02\x0a\x00", "\x00\x00\x00\x00\x0b\x0a\x09shop.Cart":
		io.WriteString(w, "\x00\x00\x00\x00\x02\x08\x01")
	case "\x00\x00\x00\x00\x06\x0a\x04down":
		io.WriteString(w, "\x00\x00\x00\x00\x02\x08\x02")
	case "\x00\x00\x00\x00\x07\x0a\x05empty":
		io.WriteString(w, "\x00\x00\x00\x00\x00")
	case "\x00\x00\x00\x00\x06\x0a\x04page":
		io.WriteString(w, "<html>all is well</html>")
		return
	default:
		w.Header().Set("Grpc-Status", "5")
		return
	}
	w.(http.Flusher).Flush()
	w.Header().Set(http.TrailerPrefix+"Grpc-Status", "0")
}

func TestGRPC(t *testing.T) {
	plain, secure := httptest.NewUnstartedServer(http.HandlerFunc(serveHealth)), httptest.NewUnstartedServer(http.HandlerFunc(serveHealth))
	plain.Config.Protocols, secure.EnableHTTP2 = new(http.Protocols), true
	plain.Config.Protocols.SetUnencryptedHTTP2(true)
	plain.Start()
	defer plain.Close()
	secure.StartTLS()
	defer secure.Close()
	for kind, server := range map[string]*httptest.Server{"grpc": plain, "grpcs": secure} {
		for service, want := range map[string]string{"": "passes", "shop.Cart": "passes", "down": "status NOT_SERVING", "empty": "status UNKNOWN", "typo": "status NOT_FOUND", "page": "not from a gRPC"} {
			check, err := mesh.ParseCheck(kind + " host=rpc.example timeout=30s service=" + service)
			if err != nil {
				t.Fatal(err)
			}
			got := ""
			if err := New(Config{}, zerolog.Nop()).Check(t.Context(), Target{Addr: netip.MustParseAddrPort(server.Listener.Addr().String()), Check: check}); err != nil {
				got = errorReason(err)
			}
			if !strings.Contains(cmp.Or(got, "passes"), want) {
				t.Errorf("%s: got %q, want %q", check, got, want)
			}
		}
	}
}
