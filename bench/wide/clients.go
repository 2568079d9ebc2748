//go:build linux

package main

import (
	"bytes"
	"context"
	"crypto/tls"
	"fmt"
	"io"
	"net"
	"net/http"
)

// Host names of the services for traffic. HAProxy's backends have their first labels.
const (
	websiteHost  = "website.test"
	bufferedHost = "buffered.test" // --website with --reuse always
	grpcHost     = "grpc.test"
)

// client has its own connection to a target.
type client struct{ transport *http.Transport }

func (t *target) newClient(isHTTP2 bool) client {
	return client{&http.Transport{ForceAttemptHTTP2: isHTTP2, DisableCompression: true, HTTP2: &http.HTTP2Config{MaxReadFrameSize: frameSize},
		TLSClientConfig: &tls.Config{InsecureSkipVerify: true, CurvePreferences: []tls.CurveID{tls.X25519}},
		DialContext: func(ctx context.Context, network, _ string) (net.Conn, error) {
			return t.round.dial(ctx, network, t.ip+sitePort)
		}}}
}

// request is a GET, or with a body a POST.
type request struct {
	host, path string
	serverName string // of the connection, if that is not host
	body       io.Reader
}

// open sends a request, and returns the body of its response.
func (c client) open(ctx context.Context, r request) (io.ReadCloser, error) {
	method, serverName := http.MethodGet, r.host
	if r.body != nil {
		method = http.MethodPost
	}
	if r.serverName != "" {
		serverName = r.serverName
	}
	req, err := http.NewRequestWithContext(ctx, method, "https://"+serverName+r.path, r.body)
	if err != nil {
		return nil, err
	}
	req.Host = r.host
	if r.host == grpcHost {
		req.Header, req.ContentLength = http.Header{"Content-Type": {"application/grpc"}, "Te": {"trailers"}}, -1
	}
	res, err := c.transport.RoundTrip(req)
	if err != nil {
		return nil, err
	}
	if res.StatusCode != http.StatusOK {
		res.Body.Close()
		return nil, fmt.Errorf("%s%s: %s", r.host, r.path, res.Status)
	}
	return res.Body, nil
}

// fetch sends a request whose response must have so many bytes.
func (c client) fetch(ctx context.Context, r request, want int) error {
	body, err := c.open(ctx, r)
	if err != nil {
		return err
	}
	defer body.Close()
	n, err := io.Copy(io.Discard, body)
	if err == nil && n != int64(want) {
		err = fmt.Errorf("%s%s: the response has %d bytes instead of %d", r.host, r.path, n, want)
	}
	return err
}

// operation sends one request and reads its response. It returns an error if the status or the length is wrong.
type operation func(context.Context, client) error

func download(host string, size int) operation {
	return func(ctx context.Context, c client) error {
		return c.fetch(ctx, request{host: host, path: fmt.Sprint("/bytes/", size)}, size)
	}
}

func upload(host string, size int) operation {
	return func(ctx context.Context, c client) error {
		return c.fetch(ctx, request{host: host, path: "/bytes/2", body: bytes.NewReader(filler[:size])}, 2)
	}
}

func call(size int) operation {
	sent := message(size)
	return func(ctx context.Context, c client) error {
		return c.fetch(ctx, request{host: grpcHost, path: fmt.Sprint("/grpc/", size), body: bytes.NewReader(sent)}, len(sent))
	}
}

// openEvents opens an event stream and reads one event. The stream ends with ctx.
func openEvents(ctx context.Context, c client) error {
	return c.openStream(ctx, request{host: bufferedHost, path: "/events"}, len(event))
}

// openCall opens a gRPC stream and exchanges one message. The stream ends with ctx.
func openCall(ctx context.Context, c client) error {
	const size = 200
	rest, end := io.Pipe()
	context.AfterFunc(ctx, func() { end.Close() })
	sent := message(size)
	return c.openStream(ctx, request{host: grpcHost, path: fmt.Sprint("/grpc/", size), body: io.MultiReader(bytes.NewReader(sent), rest)}, len(sent))
}

func (c client) openStream(ctx context.Context, r request, firstBytes int) error {
	body, err := c.open(ctx, r)
	if err != nil {
		return err
	}
	context.AfterFunc(ctx, func() { body.Close() })
	_, err = io.CopyN(io.Discard, body, int64(firstBytes))
	return err
}

// visitAll returns the step in which one client asks each site for a page, on one connection.
func visitAll(name string, forPeers bool) step {
	return step{name: name, forPeers: forPeers, run: func(ctx context.Context, t *target, _ int) error {
		c := t.newClient(true)
		defer c.transport.CloseIdleConnections()
		for i := range t.round.size {
			if err := c.fetch(ctx, request{host: siteName(i), serverName: siteName(0), path: "/bytes/100"}, 100); err != nil {
				return err
			}
		}
		return nil
	}}
}
