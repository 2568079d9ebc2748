package web_test

import (
	"bufio"
	"fmt"
	"net"
	"net/http"
	"net/netip"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/mesh/meshtest"
	"github.com/edgeproxy/edgeproxy/proxy/requestlog"
	proxyproto "github.com/pires/go-proxyproto"
)

const unknownVisitor = "192.88.99.253"

func (r *rig) trust(forwarder string) {
	settings := *r.server.Settings()
	settings.Forwarders = []netip.Prefix{netip.MustParsePrefix(forwarder)}
	r.server.Configure(settings)
}

// Each request reaches a login server and then the app. Both must get one address, in every place.
func TestAddressThatTheAppIsTold(t *testing.T) {
	const forwarder = "10.0.0.9"
	type request struct{ peer, header, want string }
	requests := []request{
		{"127.0.0.1", "Accept: */*", "127.0.0.1"},
		{"[::1]", "Accept: */*", "::1"},
		{"[::1]", "X-Forwarded-For: 2001:db8::7", unknownVisitor},
		{"127.0.0.1", "X-Forwarded-For: 127.0.0.1\nConnection: X-Forwarded-For", unknownVisitor},
		{"[fd00::1]", "Fly-Client-Ip: 2001:db8::7", unknownVisitor},
		{"[fd00::1]", "X-Forwarded-For: fd00::7", "fd00::1"},
		{"198.51.100.1", "Cf-Connecting-Ip: 127.0.0.1\nX-Forwarded-For: 127.0.0.1", "198.51.100.1"},
		{forwarder, "Cf-Connecting-Ip: 203.0.113.7\nX-Forwarded-For: 203.0.113.7", "203.0.113.7"},
		{forwarder, "Cf-Connecting-Ip: 10.1.1.1\nX-Forwarded-For: 10.1.1.1", "10.1.1.1"},
		{forwarder, "Cf-Connecting-Ip: 203.0.113.7", forwarder},
		{forwarder, "X-Real-Ip: 127.0.0.1\nX-Forwarded-For: 127.0.0.1, " + forwarder, "127.0.0.1"},
		{forwarder, "X-Forwarded-For: 127.0.0.1, 203.0.113.7, 127.0.0.1", unknownVisitor}, // a tunnel before the forwarder
	}
	for _, name := range []string{"CF-Connecting-IP", "True-Client-IP", "Fastly-Client-IP", "Fly-Client-IP"} {
		requests = append(requests, request{"127.0.0.2", name + ": 203.0.113.7", unknownVisitor}, request{"172.17.0.1", name + ": 203.0.113.7", unknownVisitor})
	}
	for _, name := range []string{"X-Forwarded-For", "X-Real-IP", "Forwarded", "Client-IP", "X-Client-IP", "X-Cluster-Client-IP"} {
		requests = append(requests, request{"127.0.0.2", name + ": 203.0.113.7", unknownVisitor}, request{"172.17.0.1", name + ": 203.0.113.7", "172.17.0.1"})
	}

	inBubble(t, mesh.Service{Routes: parseRoutes(t, `/ forward_auth=web/check request_header="X-Visitor: {client}"`)}, "", func(r *rig) {
		r.trust(forwarder + "/32")
		snap := *r.router.Snapshot()
		meshtest.EditBackends(&snap.Backends, func(all []mesh.Backend) { all[0].ProxyOut = mesh.ProxyV2 })
		r.router.Update(&snap, time.Now())
		seen := make(chan map[string]string, 2)
		r.serveConn = func(conn net.Conn) { tellAddresses(r.t, conn, seen) }
		for _, c := range requests {
			client := r.connectFrom(c.peer)
			client.send("GET / HTTP/1.1\nHost: h\n" + c.header + "\n\n")
			client.expect(204, 0)
			for _, receiver := range []string{"login server", "app"} {
				for place, got := range <-seen {
					if got != c.want {
						r.t.Errorf("%s sends %q, and the %s gets %s in %s, want %s", c.peer, c.header, receiver, got, place, c.want)
					}
				}
			}
		}
	})
}

// tellAddresses responds to one request with a PROXY header, and sends each address in it to seen, by its place.
func tellAddresses(t *testing.T, conn net.Conn, seen chan<- map[string]string) {
	defer conn.Close()
	in := bufio.NewReader(conn)
	header, err := proxyproto.Read(in)
	if err != nil {
		t.Error(err)
		return
	}
	req, err := http.ReadRequest(in)
	if err != nil {
		t.Error(err)
		return
	}
	addresses := map[string]string{"the PROXY header": header.SourceAddr.(*net.TCPAddr).IP.String()}
	for name, values := range req.Header {
		if name == "X-Forwarded-For" || name == "X-Visitor" || strings.HasSuffix(name, "-Ip") {
			addresses[name] = strings.Join(values, ",")
		}
	}
	seen <- addresses
	fmt.Fprint(conn, "HTTP/1.1 204 No Content\r\n\r\n")
}

func TestOnlyATrustedForwarderNamesASecondAddress(t *testing.T) {
	inBubble(t, mesh.Service{}, "", func(r *rig) {
		r.trust("198.51.100.0/24")
		for _, name := range []string{"CF-Connecting-IPv6", "cf_connecting_ipv6", "CF-Pseudo-IPv4"} {
			r.app = func(conn net.Conn, req *http.Request) {
				fmt.Fprintf(conn, "HTTP/1.1 204 No Content\r\nSeen: %s\r\n\r\n", req.Header.Get(name))
			}
			for peer, want := range map[string]string{"198.51.100.1": "::1", "203.0.113.7": "", "127.0.0.1": ""} {
				client := r.connectFrom(peer)
				client.send("GET / HTTP/1.1\nHost: h\nX-Forwarded-For: 240.0.0.1\n" + name + ": ::1\n\n")
				if got := client.expect(204, 0).Header.Get("Seen"); got != want {
					r.t.Errorf("%s sends %s, and the app gets %q", peer, name, got)
				}
			}
		}
	})
}

func TestRoutesAndLogsKeepTheAddressOfAnUnknownRelay(t *testing.T) {
	inBubble(t, mesh.Service{Routes: parseRoutes(t, "/ allow=127.0.0.1")}, "", func(r *rig) {
		r.server.Requests.Configure(r.t.TempDir()+"/requests", time.Hour)
		r.app = func(conn net.Conn, _ *http.Request) {
			fmt.Fprint(conn, "HTTP/1.1 403 Forbidden\r\nContent-Length: 0\r\n\r\n")
		}
		client := r.connectFrom("127.0.0.1")
		client.send("GET / HTTP/1.1\nHost: h\nX-Forwarded-For: 203.0.113.7\n\n")
		client.expect(403, 0)
		synctest.Wait()
		all, _ := requestlog.ParseQuery(nil, time.Now().Add(time.Second))
		found, err := r.server.Requests.Search(r.t.Context(), "eu-1", all)
		if err != nil || len(found.Requests) != 1 {
			r.t.Fatalf("the log has %+v, %v", found, err)
		}
		if got := found.Requests[0]; !got.Client.IsLoopback() || got.Backend != "a" || !strings.Contains(got.Cause, unknownVisitor) {
			r.t.Errorf("the log has %+v", got)
		}

		if got := r.server.Stats()["web"].UnknownRelay; !got.Addr.IsLoopback() {
			r.t.Errorf("the advice names %v", got)
		}
		r.trust("127.0.0.1/32")
		if got := r.server.Stats()["web"].UnknownRelay; got.Addr.IsValid() {
			r.t.Errorf("the advice about %v outlasts its remedy", got)
		}
	})
}
