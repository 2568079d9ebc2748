package services

import (
	"bufio"
	"bytes"
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/netip"
	"os"
	"os/exec"
	"strings"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/cluster-tests/internal/harness"
	"github.com/edgeproxy/edgeproxy/internal/testkit/needs"
)

const nginxConfig = `daemon off;
pid %[1]s/nginx.pid;
error_log stderr warn;
worker_processes 1;
events { worker_connections 64; }
http {
	log_format who 'client=$proxy_protocol_addr:$proxy_protocol_port';
	access_log %[1]s/access.log who;
	client_body_temp_path %[1]s/body; proxy_temp_path %[1]s/proxy; fastcgi_temp_path %[1]s/fastcgi; uwsgi_temp_path %[1]s/uwsgi; scgi_temp_path %[1]s/scgi;
	server {
		listen %[2]s proxy_protocol;
		location / { return 200 "client=$proxy_protocol_addr:$proxy_protocol_port server=$proxy_protocol_server_addr:$proxy_protocol_server_port\n"; }
	}
}
`

const haproxyConfig = `global
	log stdout format raw local0
	maxconn 100
defaults
	mode http
	log global
	timeout client 10s
	timeout server 10s
	timeout connect 10s
frontend in
	bind %[2]s accept-proxy
	log-format "client=%%ci:%%cp"
	http-request return status 200 content-type text/plain lf-string "client=%%[src]:%%[src_port] server=%%[dst]:%%[dst_port]\n"
`

// startHeaderReader runs nginx or HAProxy.
func startHeaderReader(t *testing.T, program, config string, args ...string) *harness.HeaderReader {
	t.Helper()
	dir, addr := t.TempDir(), harness.FreeAddress(t)
	harness.Overwrite(t, dir+"/conf", fmt.Appendf(nil, config, dir, addr))
	for i := range args {
		args[i] = strings.ReplaceAll(args[i], "DIR", dir)
	}
	cmd := exec.Command(program, args...)
	cmd.Dir = dir
	log := harness.StartServer(t, cmd)
	r := &harness.HeaderReader{Kind: program, Addr: netip.MustParseAddrPort(addr), ClientLog: log.String}
	if program == "nginx" {
		r.ClientLog = func() string { body, _ := os.ReadFile(dir + "/access.log"); return string(body) } // empty until there is a file
	}
	harness.WaitForListener(t, addr)
	return r
}

// TestProxyOut: real servers learn the client's address by both versions of the PROXY protocol, also if the client
// came through a load balancer. A backend's setting overrides its service's. Health checks send the header that a
// backend requires.
func TestProxyOut(t *testing.T) {
	needs.Declare(t, needs.Debian("haproxy", "nginx-light"))
	harness.EachRelay(t, func(t *testing.T, relay string) {
		servers := map[string]*harness.HeaderReader{
			"nginx":   startHeaderReader(t, "nginx", nginxConfig, "-p", "DIR", "-c", "DIR/conf"),
			"haproxy": startHeaderReader(t, "haproxy", haproxyConfig, "-db", "-f", "DIR/conf"),
		}
		p := harness.NewPOP(t, append(harness.TrustProxyHeaders, relay, harness.NoAffinity)...)
		// Only the load balancer's address is trusted, so other connections of this machine are clients themselves.
		p.SetEnv("EDGEPROXY_TRUSTED_PROXIES", "127.0.0.9/32")
		var statements bytes.Buffer
		addrs := map[string]string{}
		for _, name := range harness.SortedKeys(servers) {
			for _, version := range []string{"v1", "v2"} {
				app := name + version
				addrs[app] = harness.FreeAddress(t)
				columns := map[string]string{"listen": addrs[app], "proxy_protocol": version, "health_check": "http interval=200ms timeout=30s fall=1"}
				if version == "v2" { // set for the backend, which overrides its service's v1
					columns["proxy_protocol"] = "v1"
					fmt.Fprintf(&statements, "INSERT INTO backend_options (id, proxy_protocol) VALUES ('%s', 'v2');", app)
				}
				statements.WriteString(harness.InsertServiceSQL(app, columns) + harness.InsertSQL(harness.BackendRow(app, "sa", servers[name].Addr).WithApp(app)))
			}
		}
		p.Seed(t)
		p.Start(t)
		p.SQL(t, statements.String())
		for app, addr := range addrs {
			server := servers[strings.TrimRight(app, "v12")]
			var said, from string
			harness.Eventually(t, harness.WaitTimeout, func() (err error) { said, from, err = harness.RequestWithPrefix(addr, nil); return err })
			if want := fmt.Sprintf("client=%s server=%s", from, addr); said != want {
				t.Errorf("%s (%s): %q, want %q", app, server.Kind, said, want)
			}
			harness.Eventually(t, harness.WaitTimeout, func() error {
				if !strings.Contains(server.ClientLog(), "client="+from) {
					return fmt.Errorf("%s (%s): nothing of %s in its log", app, server.Kind, from)
				}
				return nil
			})
			for _, client := range []string{"203.0.113.7", "2001:db8:1::7"} {
				said, err := requestAsBalancer(addr, client)
				if err != nil || !strings.HasPrefix(strings.NewReplacer("[", "", "]", "").Replace(said), "client="+client+":40000 ") {
					t.Errorf("%s (%s): %q, %v; want client %s", app, server.Kind, said, err, client)
				}
			}
		}
		// Each backend passes some health checks.
		harness.Eventually(t, harness.WaitTimeout, func() error {
			if n := p.Metric(t, "edgeproxy_health_checks_total", `result="ok"`); n < 12 {
				return fmt.Errorf("%v checks have succeeded", n)
			}
			return nil
		})
		if n := p.Metric(t, "edgeproxy_health_checks_total", `result="failed"`); n > 0 {
			t.Errorf("%v checks have failed", n)
		}
		for id, b := range p.Backends(t) {
			if b.State != "up" {
				t.Errorf("%s is %s: %s", id, b.State, b.Why)
			}
		}
	})
}

// requestAsBalancer connects as a load balancer whose client has this address, and returns the server's answer.
func requestAsBalancer(addr, client string) (string, error) {
	d := net.Dialer{LocalAddr: &net.TCPAddr{IP: net.IPv4(127, 0, 0, 9)}, Timeout: harness.WaitTimeout}
	c, err := d.DialContext(context.Background(), "tcp", addr)
	if err != nil {
		return "", err
	}
	defer c.Close()
	_ = c.SetDeadline(time.Now().Add(harness.WaitTimeout))
	if _, err := c.Write(append(harness.ProxyHeader(2, client), "GET / HTTP/1.1\r\nHost: a\r\nConnection: close\r\n\r\n"...)); err != nil {
		return "", err
	}
	resp, err := http.ReadResponse(bufio.NewReader(c), nil)
	if err != nil {
		return "", err
	}
	defer resp.Body.Close()
	body, err := io.ReadAll(resp.Body)
	return string(body), err
}
