package mesh_test

import (
	"strings"
	"testing"

	"github.com/edgeproxy/edgeproxy/mesh"
)

func TestBackendHosts(t *testing.T) {
	for value, want := range map[string]string{ // "": invalid
		"10.0.0.1": "10.0.0.1:80", "DB.Example.com ": "db.example.com:80", "db.example.com.": "db.example.com.:80", "web_1": "web_1:80",
		"3f4a9c": "3f4a9c:80", "localhost": "localhost:80",
		"10.0.0.256": "", "10.1": "", "2130706433": "", "0.0.0.0": "", "a..b": "", "-a.b": "", "a b": "", "a:80": "", "*.example.com": "", "bücher.example": "",
		"": "", strings.Repeat("a", 64) + ".example": "", "a." + strings.Repeat("1", 63) + "a": "", strings.Repeat("a.", 127) + "a": "",
	} {
		b, err := mesh.ParseBackend([]any{"b", "app", "sa", value, int64(80), nil, nil, nil, nil, nil})
		if want == "" && err == nil || want != "" && (err != nil || b.HostPort() != want) {
			t.Errorf("%q: got %s, %v; want %q", value, b.HostPort(), err, want)
		}
		if value == "localhost" && b.Addr.String() != "127.0.0.1:80" {
			t.Errorf("localhost is %s", b.Addr)
		}
	}
}
