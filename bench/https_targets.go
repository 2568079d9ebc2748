//go:build linux

package main

import (
	"bytes"
	"context"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/x509"
	"database/sql"
	"encoding/pem"
	"fmt"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"time"

	"github.com/edgeproxy/edgeproxy/crdt/sqlite"
)

// As proxies for HTTPS, all targets do the same work: TLS 1.3 with an ECDSA certificate, HTTP/2 and 1.1 for clients, the
// headers X-Forwarded-For, -Proto and -Host, and one backend. None writes an access log.

// siteName is the host that clients ask for.
const siteName = "bench.example.com"

// addTwin gives t a twin that is a proxy for a layer with TLS. Its command finds the certificate and its key in dir/certs/site.pem.
func (t *target) addTwin(l layer, command commandFunc) {
	twin := &target{name: t.name, layer: l}
	t.twins[l] = twin
	twin.command = func(ctx context.Context, dir string, listen netip.AddrPort, backends []netip.AddrPort, free *ports) (*exec.Cmd, error) {
		if err := writeCertificate(filepath.Join(dir, "certs"), t.curve); err != nil {
			return nil, err
		}
		return command(ctx, dir, listen, backends, free)
	}
}

func writeCertificate(dir string, curve elliptic.Curve) error {
	key, err := ecdsa.GenerateKey(curve, rand.Reader)
	if err != nil {
		return err
	}
	template := &x509.Certificate{DNSNames: []string{siteName}, NotBefore: time.Now().Add(-time.Hour), NotAfter: time.Now().AddDate(0, 3, 0)}
	cert, err := x509.CreateCertificate(rand.Reader, template, template, &key.PublicKey, key)
	if err != nil {
		return err
	}
	private, err := x509.MarshalPKCS8PrivateKey(key)
	if err != nil {
		return err
	}
	if err := os.MkdirAll(dir, 0o755); err != nil {
		return err
	}
	both := append(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: cert}), pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: private})...)
	return os.WriteFile(filepath.Join(dir, "site.pem"), both, 0o600)
}

// addEdgeproxyTwins adds the twins for TLS and, as far as the release of bin can, for web sites and HTTPS.
func (t *target) addEdgeproxyTwins(ctx context.Context, bin string) {
	t.addServiceTwin(layerTLS, bin, "--sni", siteName)
	if help, _ := exec.CommandContext(ctx, bin, "backend", "add", "--help").Output(); bytes.Contains(help, []byte("--files ")) {
		t.addServiceTwin(layerSite, bin, "--website", "--host", siteName)
		t.addSiteFiles(addDirectory)
	}
	if help, _ := exec.CommandContext(ctx, bin, "backend", "add", "--help").Output(); bytes.Contains(help, []byte("unix:")) {
		t.addEndpointTwin(layerToSocket, bin)
		t.addEndpointTwin(layerToTLS, bin)
		if bytes.Contains(help, []byte("--php ")) && findFPM() != "" {
			t.addEndpointTwin(layerPHP, bin)
		}
	}
	if help, _ := exec.CommandContext(ctx, bin, "route", "set", "--help").Output(); bytes.Contains(help, []byte("--forward-auth ")) {
		t.addLoginTwin(bin)
	}
	help, _ := exec.CommandContext(ctx, bin, "service", "add", "--help").Output()
	if bytes.Contains(help, []byte("--cache ")) {
		t.addServiceTwin(layerCache, bin, "--website", "--cache", "--host", siteName)
	}
	if t.name == edgeproxyWebsite {
		t.addServiceTwin(layerHTTPS, bin, "--website", "--host", siteName)
	} else if bytes.Contains(help, []byte("--http ")) {
		t.addServiceTwin(layerHTTPS, bin, "--http", "--host", siteName)
		t.addPairAndQueueTwins(bin)
	}
}

// addServiceTwin adds a twin that runs t's command with a service that terminates TLS and has these flags.
func (t *target) addServiceTwin(l layer, bin string, flags ...string) {
	t.addTwin(l, func(ctx context.Context, dir string, listen netip.AddrPort, backends []netip.AddrPort, free *ports) (*exec.Cmd, error) {
		serve, err := t.command(ctx, dir, listen, backends, free)
		if err != nil {
			return nil, err
		}
		serve.Env = append(serve.Env, "EDGEPROXY_LISTEN_ADDR=off", "EDGEPROXY_HTTP_ADDR=off", "EDGEPROXY_CERT_DIR="+filepath.Join(dir, "certs"))
		add := exec.CommandContext(ctx, bin, "service", "set", "bench", "--db", filepath.Join(dir, "routing.db"),
			"--mode", "tls-terminate", "--listen", listen.String())
		add.Args = append(add.Args, flags...)
		add.Env = serve.Env
		if out, err := add.CombinedOutput(); err != nil {
			return nil, fmt.Errorf("%s: %w: %s", add, err, out)
		}
		if (t.name == edgeproxyRoutes || t.name == edgeproxyLimit) && l == layerHTTPS {
			return serve, addRoutes(filepath.Join(dir, "routing.db"), t.name == edgeproxyLimit)
		}
		return serve, nil
	})
}

// addRoutes gives the service 200 routes. The page of the measures matches one that sets a header and a body limit.
func addRoutes(path string, rateLimit bool) error {
	text := `/ max_body=10MB response_header="Strict-Transport-Security: max-age=31536000"`
	if rateLimit {
		text += " rate_limit=1000000/1s"
	}
	for i := range 199 {
		text += fmt.Sprintf("\n/path-%d status=404", i)
	}
	db, err := sql.Open(sqlite.Driver, path)
	if err != nil {
		return err
	}
	defer db.Close()
	_, err = db.Exec("REPLACE INTO options VALUES ('services/bench/restrict_routes', ?)", text)
	return err
}

// addConfigTwin adds a twin that runs a program with a configuration that it reads from the file "config". In the template, %[1]s is the
// address to listen on, %[2]s the backend, %[3]s the directory, %[4]d the number of threads and %[5]d the limit of connections.
func (t *target) addConfigTwin(l layer, template, bin string, args ...string) {
	t.addTwin(l, func(_ context.Context, dir string, listen netip.AddrPort, backends []netip.AddrPort, _ *ports) (*exec.Cmd, error) {
		cmd := exec.Command(bin, args...)
		cmd.Env = t.peerEnv(dir)
		return cmd, t.writeConfig(filepath.Join(dir, "config"), fmt.Sprintf(template, listen, backends[0], dir, threads, maxConns()))
	})
}

// peerEnv returns the environment of a peer. The tuned Caddy trades memory for fewer garbage collections.
func (t *target) peerEnv(dir string) []string {
	env := []string{"HOME=" + dir, fmt.Sprintf("GOMAXPROCS=%d", threads)}
	if t.name == caddy {
		env = append(env, "GOGC=400")
	}
	return env
}

// useCaddy makes t a target of only the measures of HTTPS: Debian's Caddy has no proxy for TCP.
func (t *target) useCaddy(ctx context.Context) error {
	bin, err := findProgram(caddy)
	if err != nil {
		return err
	}
	t.version = versionOf(ctx, bin, "version")
	t.addConfigTwin(layerHTTPS, caddyHTTPS, bin, "run", "--config", "config")
	t.addConfigTwin(layerSite, strings.Replace(caddyHTTPS, `"routes": [`, caddySiteRoutes, 1), bin, "run", "--config", "config")
	t.addSiteFiles(nil)
	t.addConfigTwin(layerToSocket, caddyToSocket, bin, "run", "--config", "config")
	t.addConfigTwin(layerToTLS, caddyToTLS, bin, "run", "--config", "config")
	t.addConfigTwin(layerLogin, caddyLogin, bin, "run", "--config", "config")
	if findFPM() != "" {
		t.addCaddyPHPTwin(bin)
	}
	return nil
}

const caddyHTTPS = `{
  "admin": {"disabled": true},
  "apps": {
    "tls": {"certificates": {"load_files": [{"certificate": "%[3]s/certs/site.pem", "key": "%[3]s/certs/site.pem"}]}},
    "http": {"grace_period": "1s", "servers": {"bench": {
      "listen": ["%[1]s"],
      "protocols": ["h1", "h2"],
      "automatic_https": {"disable": true},
      "tls_connection_policies": [{}],
      "routes": [{"handle": [{
        "handler": "reverse_proxy",
        "upstreams": [{"dial": "%[2]s"}],
        "transport": {
+         "compression": false, "keep_alive": {"max_idle_conns_per_host": 256}, "read_buffer_size": 65536,
          "protocol": "http"
        }
      }]}]
    }}}
  }
}`

const haproxyHTTPS = `global
    nbthread %[4]d
    maxconn %[5]d
    ssl-default-bind-ciphersuites TLS_AES_128_GCM_SHA256
    ssl-default-bind-curves X25519
defaults
    mode http
    timeout connect 2s
    timeout client 75s
    timeout server 75s
listen bench
    bind %[1]s ssl crt %[3]s/certs/site.pem alpn h2,http/1.1
    http-request set-header X-Forwarded-For %%[src]
    http-request set-header X-Forwarded-Proto https
    http-request set-header X-Forwarded-Host %%[req.hdr(host)]
+   http-reuse always
    server app %[2]s
`

const nginxHTTPS = `daemon off;
worker_processes %[4]d;
pid %[3]s/nginx.pid;
events { worker_connections %[5]d; }
http {
    access_log off;
    client_body_temp_path %[3]s/temp;
    proxy_temp_path %[3]s/temp;
    fastcgi_temp_path %[3]s/temp;
    uwsgi_temp_path %[3]s/temp;
    scgi_temp_path %[3]s/temp;
    keepalive_requests 100000000; # h2load does not connect again
+   proxy_buffer_size 64k;
+   proxy_buffers 8 64k;
+   http2_chunk_size 16k;
+   open_file_cache max=1000;
    upstream app {
        server %[2]s;
+       keepalive 256;
+       keepalive_requests 100000000;
    }
    server {
-       listen %[1]s ssl http2;
+       listen %[1]s ssl http2 reuseport backlog=4096;
        ssl_protocols TLSv1.3;
        ssl_conf_command Ciphersuites TLS_AES_128_GCM_SHA256;
        ssl_ecdh_curve X25519;
        ssl_certificate %[3]s/certs/site.pem;
        ssl_certificate_key %[3]s/certs/site.pem;
        location / {
            proxy_pass http://app;
+           proxy_http_version 1.1;
+           proxy_set_header Connection "";
            proxy_set_header Host $host;
            proxy_set_header X-Forwarded-For $remote_addr;
            proxy_set_header X-Forwarded-Proto $scheme;
            proxy_set_header X-Forwarded-Host $host;
        }
    }
}
`
