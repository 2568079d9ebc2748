//go:build linux

package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
)

// The peers have the tuning for HTTPS that bench/README.md lists under "The peers' settings", and larger HTTP/2 windows.
// IP, CERTS and APP stand for their address, the certificates and the app.
const (
	haproxyBase = `global
    nbthread 2
    maxconn 4000
    tune.bufsize 65536
    tune.h2.initial-window-size 1048576
defaults
    mode http
    timeout client 5m
    timeout server 5m
    timeout connect 5s
    http-reuse always
    option forwardfor
listen metrics
    bind IP` + apiPort + `
    http-request use-service prometheus-exporter
frontend web
    bind IP` + sitePort + ` ssl crt CERTS alpn h2,http/1.1
    http-request set-header X-Forwarded-Proto https
    http-request set-header X-Forwarded-Host %[req.hdr(host)]
    use_backend %[req.hdr(host),field(1,.)]
`
	haproxyTraffic = haproxyBase + `backend grpc
    server app APP proto h2
backend buffered
    option http-buffer-request
    server app APP
backend website
    server app APP
`
	nginxTraffic = `user root;
daemon off;
pid pid;
worker_processes 2;
events { worker_connections 8000; }
http {
    access_log off;
    keepalive_requests 100000000;
    client_body_temp_path temp;
    proxy_temp_path temp;
    fastcgi_temp_path temp;
    uwsgi_temp_path temp;
    scgi_temp_path temp;
    ssl_protocols TLSv1.3;
    ssl_certificate CERTS/all.pem;
    ssl_certificate_key CERTS/all.pem;
    client_max_body_size 0;
    client_body_buffer_size 256k;
    http2_chunk_size 16k;
    http2_body_preread_size 256k;
    proxy_buffer_size 64k;
    proxy_buffers 8 64k;
    proxy_busy_buffers_size 128k;
    proxy_http_version 1.1;
    proxy_set_header Connection "";
    proxy_set_header Host $host;
    proxy_set_header X-Forwarded-For $remote_addr;
    proxy_set_header X-Forwarded-Proto $scheme;
    proxy_set_header X-Forwarded-Host $host;
    upstream app { server APP; keepalive 256; keepalive_requests 100000000; }
    upstream grpc { server APP; keepalive 256; keepalive_requests 100000000; }
    server { listen IP` + apiPort + `; return 200; }
    server {
        listen IP` + sitePort + ` ssl http2 reuseport;
        location / { proxy_pass http://app; }
        location /events { proxy_pass http://app; proxy_buffering off; proxy_buffer_size 4k; }
        location /grpc { grpc_pass grpc://grpc; }
    }
}
`
)

// startHAProxyWithSites starts an HAProxy that has the certificates and as many backends as the sites.
func (r *round) startHAProxyWithSites(ctx context.Context) error {
	var config strings.Builder
	config.WriteString(haproxyBase)
	for i := range r.size {
		fmt.Fprintf(&config, "backend site%d\n server a APP\n server b APP\nbackend api%[1]d\n server a APP\n", i)
	}
	return r.startPeer(ctx, haproxy, config.String())
}

func (r *round) startPeer(ctx context.Context, name, config string) error {
	if _, err := exec.LookPath(name); err != nil {
		return fmt.Errorf("%w; install Debian's haproxy and nginx-light", err)
	}
	t, err := r.newTarget(name)
	config = strings.NewReplacer("IP:", t.ip+":", "CERTS", r.certDir(), "APP", appAddr(0, 0)).Replace(config)
	if err := errors.Join(err, os.WriteFile(filepath.Join(t.Dir, "config"), []byte(config), 0o600)); err != nil {
		return err
	}
	args := []string{"-db", "-f", "config"}
	if name == nginx {
		args = []string{"-p", ".", "-c", "config", "-e", "stderr"}
	}
	return t.start(ctx, exec.Command(name, args...), "/metrics")
}
