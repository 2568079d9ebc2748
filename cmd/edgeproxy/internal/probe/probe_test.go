package probe

import (
	"fmt"
	"io"
	"net"
	"strings"
	"testing"

	"github.com/edgeproxy/edgeproxy/api"
)

func TestAnswers(t *testing.T) {
	long := strings.Repeat("x", 2<<20)
	for name, c := range map[string]struct{ answer, want string }{
		"long page":          {fmt.Sprintf("200 OK\r\nContent-Length: %d\r\n\r\n%s", len(long), long), ""},
		"cut long page":      {"200 OK\r\nContent-Length: 9999999\r\n\r\n" + long, "breaks off"},
		"cut chunks":         {"200 OK\r\nTransfer-Encoding: chunked\r\n\r\n2\r\nab\r\n", "after 2 bytes"},
		"stream of events":   {"200 OK\r\nContent-Type: text/event-stream\r\nTransfer-Encoding: chunked\r\n\r\n", ""},
		"rejected host":      {"400 Bad Request\r\n\r\n", "host name shop.example"},
		"login needed":       {"401 Unauthorized\r\n\r\n", ""},
		"redirect elsewhere": {"302 Found\r\nLocation: /login\r\n\r\n", ""},
		"redirect to itself": {"301 Moved\r\nLocation: https://shop.example/\r\n\r\n", "to itself"},
	} {
		client, server := net.Pipe()
		go func() {
			defer server.Close()
			server.Read(make([]byte, 1000))
			io.WriteString(server, "HTTP/1.1 "+c.answer)
		}()
		a := attempt{service: api.Service{Mode: "tls-terminate"}, result: &Result{Name: "shop.example"}, conn: client}
		if err := a.get(t.Context()); (err == nil) != (c.want == "") || !strings.Contains(fmt.Sprint(err), c.want) {
			t.Errorf("%s: %v", name, err)
		}
		client.Close()
	}
}
