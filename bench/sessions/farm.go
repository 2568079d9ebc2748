//go:build linux

package main

import (
	"context"
	"crypto/rand"
	"encoding/base64"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"

	"github.com/edgeproxy/edgeproxy/bench/internal/hosts"
)

// The numbers at the start. One more of each can be added.
const (
	proxies  = 3
	backends = 4
)

// The ports of the first proxy and backend. The others have the next ones.
const (
	proxyPort   = 8000
	peerPort    = 8100 // for gossip, or for HAProxy's peers
	adminPort   = 8200
	backendPort = 9000
)

func addr(port, i int) string { return fmt.Sprint("127.0.0.1:", port+i) }

func backendName(i int) string { return fmt.Sprint("web-", i) }

// farm is the proxies, backends and clients of one target, in a network namespace of their own.
type farm struct {
	cfg    config
	target target
	key    key
	seed   int

	host       *hosts.Host
	processes  hosts.Group
	clusterKey string
	closers    []io.Closer // the backends, and the connections that stay open
	addresses  int         // the number of client addresses that are taken
	failure    error       // of the first request that failed
}

// play starts the farm, plays a situation, and stops the farm.
func (f *farm) play(ctx context.Context, s situation, dir string) (r result, err error) {
	defer func() { err = errors.Join(err, f.failure, f.stop()) }()
	if err := f.start(ctx, dir); err != nil {
		return nil, err
	}
	hosts.Sleep(ctx, f.cfg.warmUp)
	return s.play(ctx, f)
}

func (f *farm) start(ctx context.Context, dir string) (err error) {
	if f.host, err = hosts.New("127.0.0.1"); err != nil {
		return err
	}
	if f.processes.Dir, err = os.MkdirTemp(dir, f.target.name); err != nil {
		return err
	}
	secret := make([]byte, 32)
	rand.Read(secret)
	f.clusterKey = base64.StdEncoding.EncodeToString(secret)
	for i := 0; i <= backends && err == nil; i++ {
		err = f.startBackend(i)
	}
	for i := 0; i < proxies && err == nil; i++ {
		err = f.startProxy(ctx, i)
	}
	return err
}

// stop returns an error if a proxy has ended by itself.
func (f *farm) stop() error {
	err := f.processes.Stop()
	for _, c := range f.closers {
		c.Close()
	}
	return err
}

// startBackend starts a backend that names itself in a header. Its response to a member of a room never ends.
func (f *farm) startBackend(i int) error {
	var ln net.Listener
	if err := f.host.Do(func() (err error) { ln, err = net.Listen("tcp", addr(backendPort, i)); return err }); err != nil {
		return err
	}
	server := &http.Server{Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if w.Header().Set(backendHeader, backendName(i)); r.FormValue("room") != "" {
			w.Header().Set("Content-Type", "text/event-stream")
			fmt.Fprint(w, ": open\n\n")
			w.(http.Flusher).Flush()
			<-r.Context().Done()
		}
	})}
	f.closers = append(f.closers, server)
	go server.Serve(ln)
	return nil
}

// startProxy returns as soon as a load balancer would use the proxy: when a POP is ready, or when HAProxy listens.
func (f *farm) startProxy(ctx context.Context, i int) error {
	if f.target.isMesh() {
		return f.processes.StartMesh(ctx, f.cfg.edgeproxy, "", []hosts.POP{f.pop(i)})
	}
	path := filepath.Join(f.processes.Dir, fmt.Sprint(i, ".cfg"))
	if err := os.WriteFile(path, []byte(f.target.haproxyConfig(f.key, i)), 0o600); err != nil {
		return err
	}
	if err := f.processes.Start(f.host, exec.Command("haproxy", "-db", "-f", path)); err != nil {
		return err
	}
	return hosts.Retry(ctx, func() error { return f.tellHAProxy(i, "set timeout cli 10") })
}

func (f *farm) pop(i int) hosts.POP {
	pop := hosts.POP{Name: fmt.Sprint("pop-", i), Host: f.host, Commands: []string{"healthcheck"}, Settings: []string{
		"APP=web", "CERT_DIR=", "LISTEN_ADDR=" + addr(proxyPort, i), "GOSSIP_ADDR=" + addr(peerPort, i), "API_ADDR=" + addr(adminPort, i),
		"CLUSTER_KEY=" + f.clusterKey, "API_TOKEN=" + f.clusterKey,
	}}
	if i == 0 {
		pop.Commands = append(pop.Commands, f.target.meshCommands(f.key)...)
	} else {
		pop.Settings = append(pop.Settings, "JOIN="+addr(peerPort, 0))
	}
	return pop
}

// killLastProxy ends the proxy that was started last, without a warning.
func (f *farm) killLastProxy() error {
	last := len(f.processes.Processes) - 1
	process := f.processes.Processes[last]
	if err := syscall.Kill(process.PID(), syscall.SIGKILL); err != nil {
		return err
	}
	<-process.Done()
	f.processes.Processes = slices.Delete(f.processes.Processes, last, last+1)
	return nil
}

// addBackend gives all proxies one more backend.
func (f *farm) addBackend() (err error) {
	if f.target.isMesh() {
		cmd := exec.Command(f.cfg.edgeproxy, strings.Fields(addBackendCommand(backends)+" --wait 30s")...)
		cmd.Env = []string{"EDGEPROXY_DB_PATH=" + filepath.Join(f.processes.Dir, "pop-0.db"), "EDGEPROXY_API_TOKEN=" + f.clusterKey}
		return f.host.Run(cmd)
	}
	for i := 0; i < proxies && err == nil; i++ {
		err = f.tellHAProxy(i, "enable server web/"+backendName(backends))
	}
	return err
}

// tellHAProxy sends a command to the runtime API. Any output is an error.
func (f *farm) tellHAProxy(i int, command string) error {
	var conn net.Conn
	if err := f.host.Do(func() (err error) { conn, err = net.Dial("tcp", addr(adminPort, i)); return err }); err != nil {
		return err
	}
	defer conn.Close()
	fmt.Fprintln(conn, command)
	out, err := io.ReadAll(conn)
	if text := strings.TrimSpace(string(out)); text != "" {
		return fmt.Errorf("%s: %s", command, text)
	}
	return err
}
