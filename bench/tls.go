//go:build linux

package main

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"net/netip"
	"time"

	"github.com/edgeproxy/edgeproxy/bench/internal/figures"
)

// tlsMeasures returns the measures of the targets as proxies that terminate TLS and relay the bytes.
func tlsMeasures() []measure {
	return []measure{
		{
			name: "tls-handshakes", layer: layerTLS, windowed: true, measureOne: churnMeasure("tls-handshakes", loadJob{}),
			figures: churnFigures("tls-handshakes", "TLS: full handshake, request, close"),
		},
		{
			name: "tls-resumed", layer: layerTLS, windowed: true, measureOne: churnMeasure("tls-resumed", loadJob{Resume: true}),
			figures: churnFigures("tls-resumed", "TLS: resumed handshake, request, close"),
		},
		{
			name: "tls-requests", layer: layerTLS, windowed: true, measureOne: requestsMeasure("tls-requests"),
			figures: requestFigures("tls-requests", "TLS: requests over kept connections"),
		},
		{
			name: "tls-bulk", layer: layerTLS, windowed: true, measureOne: bulkMeasure("tls-bulk"),
			figures: bulkFigures("tls-bulk", "TLS: bulk"),
		},
		{
			name: "tls-idle", layer: layerTLS, measureOne: idleMeasure(idleClients{"tls-idle.rss", echoByTLS}),
			figures: []figures.Figure{{Key: "tls-idle.rss", Title: "idle TLS clients: memory each", Unit: "KB", Digits: 1}},
		},
	}
}

// clientTLS allows only TLS 1.3 with X25519. Like a browser it asks for session tickets, but it never resumes a session.
func clientTLS() *tls.Config {
	return &tls.Config{
		InsecureSkipVerify: true, // bench has made the certificate
		ServerName:         siteName,
		MinVersion:         tls.VersionTLS13,
		CurvePreferences:   []tls.CurveID{tls.X25519},
		ClientSessionCache: noSessions{},
		VerifyConnection: func(s tls.ConnectionState) error { // crypto/tls cannot limit the ciphers of TLS 1.3
			if s.CipherSuite != tls.TLS_AES_128_GCM_SHA256 {
				return fmt.Errorf("the proxy chose %s, want TLS_AES_128_GCM_SHA256", tls.CipherSuiteName(s.CipherSuite))
			}
			return nil
		},
	}
}

// noSessions is a session cache that keeps nothing.
type noSessions struct{}

func (noSessions) Get(string) (*tls.ClientSessionState, bool) { return nil, false }
func (noSessions) Put(string, *tls.ClientSessionState)        {}

// echoByTLS does a handshake and one request over c, and leaves c open.
func echoByTLS(_ context.Context, c net.Conn) error {
	return echo(tls.Client(c, clientTLS()), launchLimit)
}

// echo sends a request over c and reads the reply.
func echo(c net.Conn, limit time.Duration) error {
	msg := [messageSize]byte{wantEcho}
	if err := c.SetDeadline(time.Now().Add(limit)); err != nil {
		return err
	}
	if _, err := c.Write(msg[:]); err != nil {
		return err
	}
	_, err := io.ReadFull(c, msg[:])
	return err
}

// tlsClient is a worker that keeps one TLS connection busy.
type tlsClient struct {
	kind    string // of the job
	resumes bool
	to      netip.AddrPort
	dialer  tls.Dialer
	counts  tally
}

func newTLSClients(j loadJob) (out []worker, _ error) {
	cfg := clientTLS()
	if j.Resume {
		cfg.ClientSessionCache = tls.NewLRUClientSessionCache(1)
		if err := fetchTicket(j.Addrs[0], cfg); err != nil {
			return nil, err
		}
	}
	for i := range j.Conns {
		from := &net.TCPAddr{IP: j.Sources[i%len(j.Sources)].AsSlice()}
		out = append(out, &tlsClient{kind: j.Kind, resumes: j.Resume, to: j.Addrs[0], counts: tally{hist: []*histogram{new(histogram)}},
			dialer: tls.Dialer{Config: cfg, NetDialer: &net.Dialer{LocalAddr: from, Timeout: progressTimeout, KeepAlive: -1}}})
	}
	return out, nil
}

// fetchTicket does the full handshake that gives cfg a session to resume.
func fetchTicket(to netip.AddrPort, cfg *tls.Config) error {
	c, err := net.DialTimeout("tcp", to.String(), progressTimeout)
	if err != nil {
		return err
	}
	defer c.Close()
	return echo(tls.Client(c, cfg), progressTimeout)
}

func (c *tlsClient) result() *tally { return &c.counts }

func (c *tlsClient) run(job *jobState) {
	for job.phase.Load() != ending {
		if err := c.useConnection(job); err != nil {
			c.counts.countError(c.kind, err)
			time.Sleep(retryPause)
		}
	}
}

// useConnection opens a connection and uses it: once for jobConnect, otherwise until the job ends.
func (c *tlsClient) useConnection(job *jobState) error {
	start := time.Now()
	conn, err := c.dialer.Dial("tcp", c.to.String())
	if err != nil {
		return err
	}
	defer conn.Close()
	if c.resumes && !conn.(*tls.Conn).ConnectionState().DidResume {
		return errors.New("the proxy has not resumed the session")
	}
	if c.kind == jobStream {
		return c.receive(conn, job)
	}
	for ; job.phase.Load() != ending; start = time.Now() {
		if err := echo(conn, progressTimeout); err != nil {
			return err
		}
		if c.countOp(job) {
			c.counts.hist[0].add(time.Since(start))
		}
		if c.kind == jobConnect {
			break
		}
	}
	return nil
}

// receive reads the backend's stream until the job ends.
func (c *tlsClient) receive(conn net.Conn, job *jobState) error {
	buf := [64 << 10]byte{wantStream}
	_, err := conn.Write(buf[:messageSize])
	for err == nil && job.phase.Load() != ending {
		_ = conn.SetReadDeadline(time.Now().Add(progressTimeout)) // if it fails, so does the read
		var n int
		if n, err = io.ReadFull(conn, buf[:]); c.countOp(job) {
			c.counts.bytes += int64(n)
		}
	}
	return err
}

// countOp records an operation, and reports whether it is within the measured window.
func (c *tlsClient) countOp(job *jobState) bool {
	phase := job.phase.Load()
	job.recordProgress(phase)
	if phase == measuring {
		c.counts.ops++
	}
	return phase == measuring
}

const haproxyTLS = `global
    nbthread %[4]d
    maxconn %[5]d
    ssl-default-bind-ciphersuites TLS_AES_128_GCM_SHA256
    ssl-default-bind-curves X25519
+   tune.bufsize 65536
defaults
    mode tcp
+   option tcp-smart-connect
    timeout connect 2s
    timeout client 1h
    timeout server 1h
listen bench
    bind %[1]s ssl crt %[3]s/certs/site.pem
    server app %[2]s
`

const nginxTLS = `daemon off;
worker_processes %[4]d;
pid %[3]s/nginx.pid;
events { worker_connections %[5]d; }
stream {
    server {
-       listen %[1]s ssl;
+       listen %[1]s ssl reuseport backlog=4096;
+       proxy_buffer_size 256k;
        ssl_protocols TLSv1.3;
        ssl_conf_command Ciphersuites TLS_AES_128_GCM_SHA256;
        ssl_ecdh_curve X25519;
        ssl_certificate %[3]s/certs/site.pem;
        ssl_certificate_key %[3]s/certs/site.pem;
        proxy_pass %[2]s;
    }
}
`
