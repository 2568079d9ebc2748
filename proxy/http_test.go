package proxy

import (
	"bufio"
	"bytes"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/netip"
	"slices"
	"strings"
	"testing"

	"github.com/edgeproxy/edgeproxy/geo"
	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/proxy/access"
	proxyproto "github.com/pires/go-proxyproto"
	"golang.org/x/net/http2/hpack"
)

// describing answers with the request's first line, host and headers.
func describing(w http.ResponseWriter, r *http.Request) {
	body, _ := io.ReadAll(r.Body)
	fmt.Fprintf(w, "%s %s %s\r\nHost: %s\r\n", r.Method, r.RequestURI, r.Proto, r.Host)
	_ = r.Header.Write(w)
	_ = r.Trailer.Write(w)
	fmt.Fprintf(w, "\r\n%s", body)
}

func TestAppGetsTheTrueClient(t *testing.T) {
	for _, impl := range implementations {
		t.Run(impl.name, func(t *testing.T) {
			eachProto(t, func(t *testing.T, proto string) {
				r := startSitesWith(t, impl, setup{targets: []target{webBackend(t, "a", describing)},
					places: fakeGeo{netip.MustParseAddr("127.0.0.1"): geo.Place{Country: "DE", Region: "aa"}}}, site("web"))
				var forged []string
				for _, name := range []string{"X-Forwarded-For", "X_Forwarded_For", "x-forwarded_proto", "X.Forwarded.Host", "X-Forwarded-Ssl", "Forwarded",
					"X-Real-IP", "X_REAL_IP", "X-Request-Id", "X_Request_Id", "Edgeproxy-Country", "edgeproxy_pop", "Fly-Replay-Src", "Proxy"} {
					forged = append(forged, name, "forged")
				}
				got := r.browser(t, proto).get(t, "/", append(forged, "X-Real-Ips", "kept")...)
				// A loopback address with such headers is a relay, so the app does not get it.
				for _, want := range []string{"Host: web.example", "X-Forwarded-For: 192.88.99.253", "X-Real-Ip: 192.88.99.253",
					"X-Forwarded-Proto: https", "X-Forwarded-Host: web.example",
					"Edgeproxy-Country: DE", "Edgeproxy-Pop: aa-test", "X-Request-Id: " + got.header.Get("X-Request-Id"), "X-Real-Ips: kept"} {
					got.expect(t, 200, "\n"+want+"\r\n")
				}
				if strings.Contains(got.text, "forged") || strings.Contains(got.text, "gzip") {
					t.Errorf("the app got\n%s", got.text)
				}
				eventually(t, "the request is logged", func() bool { return len(r.log.lines(t, "request")) == 1 })
				if l := r.log.lines(t, "request")[0]; l.Client != "127.0.0.1" || l.Backend != "a" || l.BytesOut != int64(len(got.text)) || !strings.Contains(r.log.String(), proto) {
					t.Errorf("access log: %s", r.log)
				}
			})
		})
	}
}

func TestRequestsAsTheyAreTyped(t *testing.T) {
	r := startSites(t, setup{targets: []target{webBackend(t, "a", describing)}}, plainSite)
	for _, c := range []struct {
		name, request string
		status        int
		has, lacks    string
	}{
		{"odd query", "GET /p?a=1;b=%zz HTTP/1.1\nHost: h\n\n", 200, "GET /p?a=1;b=%zz ", ""},
		{"odd path", "GET /a|b%2Fc/../d HTTP/1.1\nHost: h\n\n", 200, "GET /a|b%2Fc/../d ", ""},
		{"two slashes", "GET //a%2Fb HTTP/1.1\nHost: h\n\n", 200, "GET //a%2Fb ", ""},
		{"absolute form", "GET http://u:p@h/p HTTP/1.1\nHost: other\n\n", 200, "GET /p HTTP/1.1\r\nHost: h\r\n", "Authorization"},
		{"options", "OPTIONS * HTTP/1.1\nHost: h\n\n", 200, "OPTIONS * ", ""},
		{"no host", "GET / HTTP/1.0\n\n", 200, "Host: " + r.addr.String(), ""},
		{"scheme", "GET / HTTP/1.1\nHost: [::1]:80\nX-Forwarded-Proto: https\n\n", 200, "X-Forwarded-Proto: http\r", "Edgeproxy-Country"},
		{"our names in Connection", "GET / HTTP/1.1\nHost: h\nConnection: X-Forwarded-For, X-Request-Id\n\n", 200, "X-Forwarded-For: 127.", ""},
		{"upgrade to HTTP/2", "GET / HTTP/1.1\nHost: h\nConnection: Upgrade, HTTP2-Settings\nUpgrade: h2c\nHTTP2-Settings: AA\n\n", 200, "", "Upgrade"},
		{"forged trailer", "POST / HTTP/1.1\nHost: h\nTransfer-Encoding: chunked\nTrailer: X-Real-Ip\n\n1\nx\n0\nX-Real-Ip: forged\n\n", 200, "\r\n\r\nx", "forged"},
		{"two framings", "POST / HTTP/1.1\nHost: h\nContent-Length: 3\nTransfer-Encoding: chunked\n\n5\nhello\n0\n\n", 200, "\r\n\r\nhello", "Content-Length"},
		{"two lengths", "POST / HTTP/1.1\nHost: h\nContent-Length: 1\nContent-Length: 2\n\nab", 400, "", ""},
		{"bad chunk", "POST / HTTP/1.1\nHost: h\nTransfer-Encoding: chunked\n\nzz\n", 400, "Request ID", ""},
		{"bad host", "GET / HTTP/1.1\nHost: h:evil.example\n\n", 400, "", ""},
		{"connect", "CONNECT h:22 HTTP/1.1\nHost: h:22\n\n", 405, "", ""},
		{"no HTTP", "SSH-2.0-OpenSSH_9.2\n", 400, "", ""},
	} {
		t.Run(c.name, func(t *testing.T) {
			if got := sendRaw(t, r.addr, c.request).expect(t, c.status, c.has); c.lacks != "" && strings.Contains(got.text, c.lacks) {
				t.Errorf("the app got %q:\n%s", c.lacks, got.text)
			}
		})
	}
}

func TestSpacesInAnHTTP2RequestGet400(t *testing.T) {
	r := startSites(t, setup{targets: []target{webBackend(t, "a", describing)}}, plainSite)
	for line, status := range map[[2]string]string{{"GET", "/"}: "200", {"GET", "/a HTTP/1.0"}: "400", {"GET", "/?a b"}: "400", {"GET /admin", "/"}: "400"} {
		var block bytes.Buffer
		fields := hpack.NewEncoder(&block)
		for _, f := range [][2]string{{":method", line[0]}, {":path", line[1]}, {":scheme", "http"}, {":authority", "h"}} {
			_ = fields.WriteField(hpack.HeaderField{Name: f[0], Value: f[1]})
		}
		c := dial(t, r.addr)
		fmt.Fprint(c, "PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n", "\x00\x00\x00\x04\x00\x00\x00\x00\x00")   // the preface, and empty SETTINGS
		_, _ = c.Write(append([]byte{0, 0, byte(block.Len()), 1, 5, 0, 0, 0, 1}, block.Bytes()...)) // HEADERS that end stream 1
		eventually(t, fmt.Sprint(line, " gets ", status), func() bool {
			return slices.ContainsFunc(strings.Split(r.log.String(), "\n"), func(l string) bool {
				path, _, _ := strings.Cut(strings.ReplaceAll(line[1], " ", "%20"), "?")
				return strings.Contains(l, `"method":"`+line[0]+`","host":"h","path":"`+path+`","proto":"HTTP/2.0","status":`+status)
			})
		})
	}
}

func TestLargeHeaderGets431(t *testing.T) {
	eachProto(t, func(t *testing.T, proto string) {
		b := startSites(t, setup{targets: []target{webBackend(t, "a", saying("a"))}}, site("web")).browser(t, proto)
		for size, status := range map[int]int{31 << 10: 200, 33 << 10: 431, 100 << 10: 431} {
			b.get(t, "/", "X-Large", strings.Repeat("x", size)).expect(t, status, "")
		}
	})
}

// TestManyHeaderFieldsPass: only the size of a header is limited. net/http by itself refuses more than 500 fields.
func TestManyHeaderFieldsPass(t *testing.T) {
	var fields []string
	for range 1000 {
		fields = append(fields, "X-Tag", "a")
	}
	eachProto(t, func(t *testing.T, proto string) {
		backend := webBackend(t, "a", saying("a"))
		startSites(t, setup{targets: []target{backend}}, site("web")).browser(t, proto).get(t, "/", fields...).expect(t, 200, "a")
	})
}

func TestTrustedForwarderNamesTheClient(t *testing.T) {
	settings := Settings{Forwarders: append(loopback, netip.MustParsePrefix("10.0.0.0/8"))}
	r := startSites(t, setup{Settings: settings, targets: []target{webBackend(t, "a", describing)},
		places: fakeGeo{netip.MustParseAddr("203.0.113.7"): geo.Place{Country: "BR"}}}, plainSite)
	for headers, want := range map[string]string{
		"X-Forwarded-For: 198.51.100.1, 203.0.113.7, 10.1.1.1":        "X-Forwarded-For: 203.0.113.7\r",
		"X-Forwarded-For: 198.51.100.1\nX-Forwarded-For: 203.0.113.7": "Edgeproxy-Country: BR\r",
		"X-Forwarded-For: [2001:db8::1]:4711":                         "X-Forwarded-For: 2001:db8::1\r",
		"X-Forwarded-For: 198.51.100.1, unknown, 10.1.1.1":            "X-Forwarded-For: 10.1.1.1\r",
		"X_Forwarded_For: 198.51.100.1":                               "X-Forwarded-For: 127.0.0.1\r",
		"X-Forwarded-Proto: http, HTTPS":                              "X-Forwarded-Proto: https\r",
		"X-Forwarded-Proto: gopher":                                   "X-Forwarded-Proto: http\r",
		"X-Forwarded-Host: evil.example":                              "X-Forwarded-Host: h\r",
	} {
		sendRaw(t, r.addr, "GET / HTTP/1.1\nHost: h\n"+headers+"\n\n").expect(t, 200, want)
	}
}

func TestClientCannotForgeTheAddressHeadersOfCDNs(t *testing.T) {
	names := []string{"True-Client-Ip", "Cf-Connecting-Ip", "Fastly-Client-Ip", "Fly-Client-Ip", "Client-Ip", "X-Client-Ip", "X-Cluster-Client-Ip", "Cf_connecting_ip"}
	for client, forwarders := range map[string][]netip.Prefix{"192.88.99.253": nil, "203.0.113.7": loopback} {
		r := startSites(t, setup{Forwarders: forwarders, targets: []target{webBackend(t, "a", describing)}}, plainSite)
		for _, name := range names {
			forged := name + ": 192.0.2.66\n"
			got := sendRaw(t, r.addr, "GET / HTTP/1.1\nHost: h\nX-Forwarded-For: 203.0.113.7\nX-Shop-Client-Ip: kept\n"+forged+forged+"\n")
			got.expect(t, 200, "\n"+name+": "+client+"\r\n")
			got.expect(t, 200, "\nX-Shop-Client-Ip: kept\r\n")
			// The client is also in X-Forwarded-For and X-Real-Ip.
			if strings.Contains(got.text, "192.0.2.66") || strings.Count(got.text, client) != 3 {
				t.Errorf("client %s has sent %s, and the app got\n%s", client, name, got.text)
			}
		}
	}
}

func TestCloudflareWorkerIsAClientUnlessItIsListedByItself(t *testing.T) {
	for network, want := range map[string]string{"2a06:98c0::/29": "2a06:98c0:3600::103", "2a06:98c0:3600::103/128": "198.51.100.7"} {
		settings := Settings{Forwarders: append(loopback, netip.MustParsePrefix(network))}
		r := startSites(t, setup{Settings: settings, targets: []target{webBackend(t, "a", describing)}}, plainSite)
		for _, worker := range []string{"2a06:98c0:3600::103", "[2A06:98C0:3600:0::103]:443, 127.0.0.2"} {
			sendRaw(t, r.addr, "GET / HTTP/1.1\nHost: h\nX-Forwarded-For: 198.51.100.7, "+worker+"\n\n").expect(t, 200, "X-Forwarded-For: "+want+"\r")
		}
	}
}

func TestRulesAndLimitsApplyBehindAForwarder(t *testing.T) {
	allowed := []netip.Prefix{netip.MustParsePrefix("203.0.113.0/24")}
	settings := Settings{Forwarders: loopback, Guard: access.Limits{Allow: allowed, Connections: 1, IPv4Bits: 32}}
	h := newHolder(t)
	r := startSites(t, setup{Settings: settings, targets: []target{h.backend("a")}}, site("web"))
	r.server.SetAccess(access.New([]mesh.ClientRule{
		{ID: "all", App: "web"}, {ID: "office", App: "web", Allow: true, Clients: mesh.Clients{Network: netip.MustParsePrefix("203.0.113.0/25")}},
	}, pastDeadline))
	b := r.browser(t, "HTTP/2.0")
	b.get(t, "/", "X-Forwarded-For", "198.51.100.1").expect(t, 403, "")
	b.get(t, "/", "X-Forwarded-For", "203.0.113.200").expect(t, 403, "")
	h.start(b, 1, "X-Forwarded-For", "203.0.113.1")
	h.waitFor(1)
	b.get(t, "/", "X-Forwarded-For", "203.0.113.1").expect(t, 429, "")
	b.get(t, "/", "X-Forwarded-For", "203.0.113.2").expect(t, 200, "a")

	r.server.Set(r.port, mesh.Service{App: "web", Mode: mesh.TCP})
	if c, err := net.Dial("tcp", r.addr.String()); err == nil { // the reset can be faster
		defer c.Close()
	}
	eventually(t, "a service that relays bytes denies the forwarder", func() bool { return r.Stats().Ended["denied"] == 1 })
}

func TestHostChoosesTheSite(t *testing.T) {
	shop := webBackend(t, "shop", saying("shop"))
	shop.app = "shop"
	r := startSites(t, setup{targets: []target{webBackend(t, "a", saying("web")), shop}}, site("web"), site("shop"), passthrough("db", "db.example"))
	b := r.browser(t, "HTTP/2.0")
	b.get(t, "/").expect(t, 200, "web")
	b.get(t, "/", "Host", "SHOP.example.:443").expect(t, 200, "shop")
	b.get(t, "/", "Host", "db.example").expect(t, 421, "")
	b.get(t, "/", "Host", "other.example").expect(t, 404, "")
	r.server.SetAccess(access.New([]mesh.ClientRule{{ID: "all", App: "shop"}}, pastDeadline))
	b.get(t, "/", "Host", "shop.example").expect(t, 403, "")
	r.server.Set(r.port, site("shop"))
	b.get(t, "/").expect(t, 404, "")
	if n := r.Stats().Accepted; n != 1 {
		t.Errorf("%d connections, want one for all sites", n)
	}
}

// redirector is the Handler of a test.
type redirector struct{ admits bool }

func (h redirector) ServeHTTP(w http.ResponseWriter, _ *http.Request) { fmt.Fprint(w, "handler") }
func (h redirector) AdmitsDenied() bool                               { return h.admits }

// openChallenge has a challenge of type http-01 with the token "open".
type openChallenge struct{ onlyCert }

func (openChallenge) HTTPChallenges() []mesh.Challenge {
	return []mesh.Challenge{{Name: "web.example", Token: "open", Proof: "the proof"}}
}

func TestPlainPortServesOnlyServicesThatSaySo(t *testing.T) {
	served := site("web")
	served.ServePlain, served.SNI = true, []string{"*.example"}
	other := webBackend(t, "b", saying("shop"))
	other.app = "shop"
	r := startSites(t, setup{Certificates: openChallenge{}, targets: []target{webBackend(t, "a", describing), other}})
	r.server.SetHandler(r.port, redirector{admits: true}, served, site("shop"), passthrough("db", "db.example"))
	get := func(path, host string) answer {
		return sendRaw(t, r.addr, "GET "+path+" HTTP/1.1\nX-Forwarded-Proto: https\nHost: "+host+"\n\n")
	}
	get("/", "web.example").expect(t, 200, "X-Forwarded-Proto: http\r")
	get("/.well-known/acme-challenge/token", "web.example").expect(t, 200, "X-Forwarded-Proto: http\r") // the app may order certificates
	for _, host := range []string{"shop.example", "db.example", "other.test"} {
		get("/", host).expect(t, 200, "handler")
	}
	r.Configure(Settings{Forwarders: loopback})
	get("/", "shop.example").expect(t, 200, "shop") // a redirect would loop, since the client has used HTTPS

	r.Configure(Settings{Guard: access.Limits{Deny: loopback}})
	get("/.well-known/acme-challenge/open", "web.example").expect(t, 200, "the proof")
	get("/", "web.example").expect(t, 403, "")
}

func TestPlainPortServesNoSiteWithoutTheProxyHeader(t *testing.T) {
	for _, impl := range implementations {
		t.Run(impl.name, func(t *testing.T) {
			served := site("web")
			served.ServePlain = true
			r := startSitesWith(t, impl, setup{Trusted: loopback, Certificates: openChallenge{}, targets: []target{webBackend(t, "a", describing)}})
			r.server.SetHandler(r.port, redirector{}, served, site("shop"))
			get := func(proxyHeader, path, host string) answer {
				return sendRaw(t, r.addr, proxyHeader+"GET "+path+" HTTP/1.1\nX-Forwarded-For: 203.0.113.7\nHost: "+host+"\n\n")
			}
			get("PROXY TCP4 198.51.100.1 192.0.2.1 4711 80\n", "/", "web.example").expect(t, 200, "X-Forwarded-For: 198.51.100.1\r")
			get("PROXY UNKNOWN\n", "/", "web.example").expect(t, 200, "") // as the balancer's own checks send it
			get("", "/", "shop.example").expect(t, 200, "handler")
			get("", "/.well-known/acme-challenge/open", "web.example").expect(t, 200, "the proof")
			refused := func() netip.Addr { return r.server.Requests()["web"].WithoutProxyHeader.Addr }
			if refused().IsValid() {
				t.Error("a request that needs no header causes a warning")
			}

			get("", "/", "web.example").expect(t, 502, "must send a PROXY header")
			if !refused().IsLoopback() {
				t.Errorf("the warning names %v", refused())
			}

			r.Configure(Settings{Trusted: loopback, Forwarders: loopback})
			get("", "/", "web.example").expect(t, 200, "X-Forwarded-For: 203.0.113.7\r")
			if refused().IsValid() {
				t.Error("the warning outlasts its remedy")
			}
		})
	}
}

func TestAnswerIsUnchanged(t *testing.T) {
	eachProto(t, func(t *testing.T, proto string) {
		r := startSites(t, setup{targets: []target{webBackend(t, "a", func(w http.ResponseWriter, _ *http.Request) {
			w.WriteHeader(http.StatusEarlyHints)
			w.Header()["Content-Type"], w.Header()["Set-Cookie"] = nil, []string{"a=1", "b=2"}
			w.WriteHeader(http.StatusTeapot)
			fmt.Fprint(w, "<html>")
		})}}, site("web"))
		h := r.browser(t, proto).get(t, "/").expect(t, 418, "<html>").header
		if h["Content-Type"] != nil || len(h["Set-Cookie"]) != 2 || len(h.Get("X-Request-Id")) != 32 {
			t.Errorf("header %v", h)
		}
		if st := r.server.Requests()["web"]; st.Classes != [5]uint64{3: 1} || st.DurationSum == 0 {
			t.Errorf("counts %+v, want one 4xx", st)
		}
	})
}

func TestBodiesFlowBothWaysWithoutBuffering(t *testing.T) {
	for _, version := range []mesh.HTTPVersion{mesh.HTTP1, mesh.H2C} {
		for _, length := range []string{"unknown", "known"} {
			t.Run(string(version)+" "+length, func(t *testing.T) {
				eachProto(t, func(t *testing.T, proto string) {
					service := site("web")
					service.HTTP = version
					r := startSites(t, setup{targets: []target{webBackend(t, "a", func(w http.ResponseWriter, r *http.Request) {
						control := http.NewResponseController(w)
						_ = control.EnableFullDuplex()
						if length == "known" {
							w.Header().Set("Content-Length", "30")
						}
						for lines := bufio.NewScanner(r.Body); lines.Scan(); _ = control.Flush() {
							fmt.Fprintf(w, "%s %d\n", lines.Text(), r.ProtoMajor)
						}
						w.Header().Set(http.TrailerPrefix+"Grpc-Status", "0")
					})}}, service)
					body, send := io.Pipe()
					defer send.Close()
					go fmt.Fprintln(send, "message")
					res, err := r.browser(t, proto).open(t, http.MethodPost, "/", body)
					if err != nil {
						t.Fatal(err)
					}
					in, want := bufio.NewReader(res.Body), map[mesh.HTTPVersion]string{mesh.HTTP1: "message 1\n", mesh.H2C: "message 2\n"}[version]
					for i := range 3 {
						if i > 0 {
							fmt.Fprintln(send, "message")
						}
						if i == 2 {
							send.Close()
						}
						if got, err := in.ReadString('\n'); got != want {
							t.Fatalf("line %d: %q, %v", i, got, err)
						}
					}
					if rest, err := io.ReadAll(in); len(rest) > 0 || err != nil || length == "unknown" && res.Trailer.Get("Grpc-Status") != "0" {
						t.Errorf("rest %q, error %v, trailer %v", rest, err, res.Trailer)
					}
				})
			})
		}
	}
}

func TestUploadWaitsForTheAppsConsent(t *testing.T) {
	eachProto(t, func(t *testing.T, proto string) {
		b := startSites(t, setup{targets: []target{webBackend(t, "a", func(w http.ResponseWriter, r *http.Request) {
			if r.URL.Path == "/refuse" {
				w.WriteHeader(http.StatusRequestEntityTooLarge)
				return
			}
			n, _ := io.Copy(io.Discard, r.Body)
			fmt.Fprint(w, n)
		})}}, site("web")).browser(t, proto)
		upload := strings.Repeat("x", 3<<20)
		b.do(t, "PUT", "/", strings.NewReader(upload), "Expect", "100-continue").expect(t, 200, "3145728")
		b.do(t, "PUT", "/refuse", strings.NewReader(upload), "Expect", "100-continue").expect(t, 413, "")
		b.do(t, "PUT", "/", unsized(upload)).expect(t, 200, "3145728")
	})
}

// upgrading accepts an upgrade and echoes. After the client's half-close it says goodbye.
func upgrading(w http.ResponseWriter, _ *http.Request) {
	conn, buffered, _ := http.NewResponseController(w).Hijack()
	defer conn.Close()
	fmt.Fprint(conn, "HTTP/1.1 101 Switching Protocols\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n\r\n")
	_, _ = io.Copy(conn, buffered)
	fmt.Fprint(conn, "goodbye")
}

// upgrade opens an upgraded connection, and sends first together with the request.
func upgrade(t *testing.T, r webRelay, first string) (*net.TCPConn, *bufio.Reader) {
	c := dial(t, r.addr)
	fmt.Fprint(c, "GET / HTTP/1.1\r\nHost: h\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n\r\n"+first)
	in := bufio.NewReader(c)
	if res, err := http.ReadResponse(in, nil); err != nil || res.StatusCode != http.StatusSwitchingProtocols {
		t.Fatalf("%v, %v", res, err)
	}
	return c, in
}

func TestUpgradePassesEarlyBytesAndHalfClose(t *testing.T) {
	for _, version := range []mesh.HTTPVersion{mesh.HTTP1, mesh.H2C} {
		service := plainSite
		service.HTTP = version
		r := startSites(t, setup{targets: []target{webBackend(t, "a", upgrading)}}, service)
		c, in := upgrade(t, r, "early ")
		if n := r.slot(t, "a").Connections; n != 1 {
			t.Errorf("%d places taken, want 1", n)
		}
		fmt.Fprint(c, "late ")
		_ = c.CloseWrite()
		if got, err := io.ReadAll(in); string(got) != "early late goodbye" {
			t.Errorf("%s: got %q, %v", version, got, err)
		}
		r.waitIdle(t)
	}
}

func TestProxyHeaderNamesEachClient(t *testing.T) {
	ln := listen(t)
	server := &http.Server{Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) { fmt.Fprint(w, r.RemoteAddr) })}
	go func() { _ = server.Serve(&proxyproto.Listener{Listener: ln}) }()
	defer server.Close()
	r := startSites(t, setup{Trusted: loopback,
		targets: []target{{id: "a", app: "web", addr: ln.Addr().(*net.TCPAddr).AddrPort(), out: mesh.ProxyV2}}}, plainSite)
	for _, client := range []string{"203.0.113.1", "203.0.113.2"} {
		sendRaw(t, r.addr, "PROXY TCP4 "+client+" 192.0.2.1 4711 80\nGET / HTTP/1.1\nHost: h\n\n").expect(t, 200, client+":4711")
	}
}

func TestHintOnlyIfClientsOfferHTTPToAnUnpreparedService(t *testing.T) {
	unprepared, prepared := site("web"), site("web")
	unprepared.HTTP, prepared.HTTP, prepared.ALPN = "", "", []string{"h2"}
	for i, service := range []mesh.Service{unprepared, prepared, site("web")} {
		r := startSites(t, setup{}, service)
		r.browser(t, "HTTP/2.0").get(t, "/")
		if got := r.server.AppsWithHTTPClients(); slices.Contains(got, "web") != (i == 0) {
			t.Errorf("service %d: hint for %v", i, got)
		}
	}
}
