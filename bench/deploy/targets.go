//go:build linux

package main

import (
	"context"
	"encoding/csv"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"time"

	"github.com/edgeproxy/edgeproxy/bench/internal/hosts"
)

const apiAddr, apiToken = "127.0.0.1:8180", "the-token-of-the-deploy-benchmark"

func (s *site) startPOP(ctx context.Context) error {
	return s.processes.StartMesh(ctx, s.edgeproxy, "", []hosts.POP{{
		Name: "pop", Host: s.host,
		Settings: []string{"CERT_DIR=", "API_ADDR=" + apiAddr, "API_TOKEN=" + apiToken, "HEALTH_CHECK=http path=/up"},
		Commands: []string{"service add web --mode tcp --http --listen :" + proxyPort, "backend add web-1 --app web --region eu --addr 127.0.0.1:" + oldPort},
	}})
}

func (s *site) deployAtPOP(ctx context.Context) (oldServes bool, err error) {
	cmd := exec.CommandContext(ctx, s.edgeproxy, "deploy", "web", "--port", newPort, "--watch", s.watch.String(), "--api", apiAddr)
	cmd.Env = []string{"EDGEPROXY_API_TOKEN=" + apiToken}
	err = s.host.Run(cmd)
	if cmd.ProcessState.ExitCode() == 1 {
		return true, nil
	}
	return false, err
}

const haproxyConfig = `global
 stats socket ipv4@` + apiAddr + ` level admin
listen web
 mode http
 bind :` + proxyPort + `
 timeout client 1m
 timeout server 1m
 timeout connect 5s
 option httpchk GET /up
 default-server check inter 1s
 server old 127.0.0.1:` + oldPort + `
 server new 127.0.0.1:` + newPort + ` disabled
`

func (s *site) startHAProxy(context.Context) error {
	path := filepath.Join(s.processes.Dir, "haproxy.cfg")
	if err := os.WriteFile(path, []byte(haproxyConfig), 0o600); err != nil {
		return err
	}
	return s.processes.Start(s.host, exec.Command("haproxy", "-db", "-f", path))
}

// deployAtHAProxy waits for the new version's check, switches, and waits for the old version's last request.
func (s *site) deployAtHAProxy(ctx context.Context) (oldServes bool, err error) {
	for _, step := range []struct{ command, server, column, want string }{
		{"set server web/new state drain", "new", "check_status", "L7OK"}, // in this state it gets checks, but no clients
		{"set server web/new state ready; set server web/old state drain", "old", "scur", "0"},
	} {
		if _, err := s.askHAProxy(ctx, step.command); err != nil {
			return false, err
		}
		if err := hosts.Retry(ctx, func() error { return s.expectStat(ctx, step.server, step.column, step.want) }); err != nil {
			return false, err
		}
	}
	return false, nil
}

// expectStat returns an error unless a column of "show stat" has this value for a server.
func (s *site) expectStat(ctx context.Context, server, column, want string) error {
	rows, err := s.askHAProxy(ctx, "show stat")
	if err != nil {
		return err
	}
	if !slices.ContainsFunc(rows, func(row []string) bool { return row[1] == server && row[slices.Index(rows[0], column)] == want }) {
		return fmt.Errorf("%s of HAProxy's server %s is not %s", column, server, want)
	}
	return nil
}

// askHAProxy sends a command to the runtime API, and reads the response as CSV.
func (s *site) askHAProxy(ctx context.Context, command string) ([][]string, error) {
	conn, err := s.dial(ctx, "tcp", apiAddr)
	if err != nil {
		return nil, err
	}
	defer conn.Close()
	_ = conn.SetDeadline(time.Now().Add(10 * time.Second)) // if it or the write fails, so does the read
	fmt.Fprintln(conn, command)
	return csv.NewReader(conn).ReadAll()
}
