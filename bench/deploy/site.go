//go:build linux

package main

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"os"
	"sync"
	"sync/atomic"
	"time"

	"github.com/edgeproxy/edgeproxy/bench/internal/hosts"
)

const (
	proxyPort, oldPort, newPort = "8000", "3000", "3001"

	interval = 50 * time.Millisecond  // between two requests; every fifth is an order
	work     = 200 * time.Millisecond // of each request, so that some are in flight at a switch
)

// site is a host with a proxy, and the counts of its clients.
type site struct {
	config
	target, release string

	host      *hosts.Host
	processes hosts.Group

	sent                int64
	lag                 time.Duration // the longest time by which a request was sent too late
	failed, servedByNew atomic.Int64
}

// run starts the site, and releases the new version while clients come. Like a pipeline, it then stops the version
// that no longer serves, which fails the requests that a drain has missed.
func (s *site) run(ctx context.Context, dir string) (err error) {
	if s.processes.Dir, err = os.MkdirTemp(dir, s.target); err != nil {
		return err
	}
	if s.host, err = hosts.New("127.0.0.1"); err != nil {
		return err
	}
	defer func() { err = errors.Join(err, s.processes.Stop()) }()
	start, deploy := s.startPOP, s.deployAtPOP
	if s.target == "haproxy" {
		start, deploy = s.startHAProxy, s.deployAtHAProxy
	}
	oldApp, newApp := app(oldPort, false), app(newPort, s.release == "bad")
	defer oldApp.Close()
	defer newApp.Close()
	if err := s.serve(oldApp); err != nil {
		return err
	}
	if err := start(ctx); err != nil {
		return err
	}
	client := &http.Client{Timeout: 10 * time.Second, Transport: &http.Transport{DialContext: s.dial, MaxIdleConnsPerHost: 20}}
	if err := hosts.Retry(ctx, func() error { _, err := request(client, false); return err }); err != nil {
		return err
	}
	var clients sync.WaitGroup
	defer clients.Wait()
	clients.Go(func() { s.sendRequests(ctx, client) })
	hosts.Sleep(ctx, s.before)
	if err := s.serve(newApp); err != nil {
		return err
	}
	oldServes, err := deploy(ctx)
	if err != nil {
		return err
	} else if oldServes {
		return newApp.Close()
	}
	return oldApp.Close()
}

// app returns a version of the app, which names its port in each response.
func app(port string, failsOrders bool) *http.Server {
	return &http.Server{Addr: "127.0.0.1:" + port, Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path != "/up" {
			time.Sleep(work)
		}
		w.Header().Set("Port", port)
		if failsOrders && r.URL.Path == "/orders" {
			w.WriteHeader(http.StatusInternalServerError)
		}
	})}
}

func (s *site) serve(app *http.Server) error {
	return s.host.Do(func() error {
		ln, err := net.Listen("tcp", app.Addr)
		if err == nil {
			go app.Serve(ln)
		}
		return err
	})
}

func (s *site) dial(ctx context.Context, network, addr string) (conn net.Conn, err error) {
	err = s.host.Do(func() error { conn, err = new(net.Dialer).DialContext(ctx, network, addr); return err })
	return conn, err
}

// sendRequests sends each request at its time, and returns when all have ended.
func (s *site) sendRequests(ctx context.Context, client *http.Client) {
	var requests sync.WaitGroup
	start := time.Now()
	for at := time.Duration(0); at < s.before+s.after && ctx.Err() == nil; at += interval {
		hosts.Sleep(ctx, at-time.Since(start))
		s.sent++
		s.lag = max(s.lag, time.Since(start)-at)
		requests.Go(func() {
			if port, err := request(client, at/interval%5 == 0); err != nil {
				s.failed.Add(1)
			} else if port == newPort {
				s.servedByNew.Add(1)
			}
		})
	}
	requests.Wait()
}

// request gets a page or posts an order, and returns the port of the app that has served it.
func request(client *http.Client, isOrder bool) (port string, err error) {
	const url = "http://127.0.0.1:" + proxyPort
	var res *http.Response
	if isOrder {
		res, err = client.PostForm(url+"/orders", map[string][]string{"item": {"1"}})
	} else {
		res, err = client.Get(url)
	}
	if err != nil {
		return "", err
	}
	defer res.Body.Close()
	if res.StatusCode != http.StatusOK {
		return "", fmt.Errorf("status %s", res.Status)
	}
	return res.Header.Get("Port"), nil
}
