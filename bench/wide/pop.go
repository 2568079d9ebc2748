//go:build linux

package main

import (
	"bufio"
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"

	"github.com/edgeproxy/edgeproxy/bench/internal/hosts"
)

const apiToken = "bench"

// object is a mapping of JSON.
type object = map[string]any

// startPOPs starts a POP of each build. IP in a setting stands for the POP's address.
func (r *round) startPOPs(ctx context.Context, settings ...string) error {
	if err := r.startPOP(ctx, edgeproxy, r.cfg.edgeproxy, settings); err != nil || r.cfg.before == "" {
		return err
	}
	return r.startPOP(ctx, before, r.cfg.before, settings)
}

func (r *round) startPOP(ctx context.Context, name, program string, settings []string) error {
	t, err := r.newTarget(name)
	if err := errors.Join(err, os.MkdirAll(r.certDir(), 0o700)); err != nil {
		return err
	}
	t.program, t.env = program, []string{"PATH=" + os.Getenv("PATH")}
	for _, setting := range append([]string{
		"NODE_ID=pop", "REGION=eu", "LISTEN_ADDR=off", "HTTP_ADDR=off", "HEALTH_CHECK=off", "API_TOKEN=" + apiToken, "API_ADDR=IP" + apiPort,
		"GOSSIP_ADDR=IP:7946", "SYNC_ADDR=IP:7947", "ADVERTISE_ADDR=IP", "CLUSTER_KEY=" + strings.Repeat("A", 43) + "=", "CERT_DIR=" + r.certDir(),
		fmt.Sprint("WG_PORT=", hosts.NewPort()),
	}, settings...) {
		t.env = append(t.env, "EDGEPROXY_"+strings.Replace(setting, "=IP", "="+t.ip, 1))
	}
	cmd := exec.Command(program, "serve")
	cmd.Env = t.env
	return t.start(ctx, cmd, "/ready")
}

func (t *target) isPOP() bool { return t.program != "" }

// command runs a command, and returns its output.
func (t *target) command(ctx context.Context, line string) (output []byte, err error) {
	err = t.runCommand(ctx, line, func(stdout io.Reader, _ *os.Process) (err error) {
		output, err = io.ReadAll(stdout)
		return err
	})
	return output, err
}

// runCommand runs a command while read reads its output, and counts its CPU time.
func (t *target) runCommand(ctx context.Context, line string, read func(io.Reader, *os.Process) error) error {
	var stderr bytes.Buffer
	cmd := exec.CommandContext(ctx, t.program, strings.Fields(line)...)
	cmd.Env, cmd.Dir, cmd.Stderr = t.env, t.Dir, &stderr
	stdout, err := cmd.StdoutPipe()
	if err != nil {
		return err
	}
	if err := t.host.Do(cmd.Start); err != nil {
		return err
	}
	readErr := read(stdout, cmd.Process)
	err = cmd.Wait()
	t.commandCPU += cmd.ProcessState.UserTime() + cmd.ProcessState.SystemTime()
	const hasWarnings = 3
	if cmd.Args[1] == "status" && cmd.ProcessState.ExitCode() == hasWarnings {
		err = nil
	}
	if err = errors.Join(readErr, err); err != nil {
		return fmt.Errorf("%s: %w: %.600s", line, err, &stderr)
	}
	return nil
}

// watch runs the command watch until it has printed the current state.
func (t *target) watch(ctx context.Context) error {
	return t.runCommand(ctx, "watch --json", func(stdout io.Reader, p *os.Process) error {
		for lines := bufio.NewScanner(stdout); lines.Scan(); {
			if bytes.Contains(lines.Bytes(), []byte(`"ready"`)) {
				return p.Signal(os.Interrupt)
			}
		}
		return errors.Join(errors.New("the output has no end of the current state"), p.Kill())
	})
}

// rowsFile is the file of writeRows, for the command apply.
const rowsFile = "rows.json"

func (t *target) writeRows(rows object) error {
	text, err := json.Marshal(rows)
	return errors.Join(err, os.WriteFile(filepath.Join(t.Dir, rowsFile), text, 0o600))
}

func (t *target) apply(ctx context.Context, rows object) error {
	if err := t.writeRows(rows); err != nil {
		return err
	}
	_, err := t.command(ctx, "apply "+rowsFile)
	return err
}

func (t *target) get(ctx context.Context, path string) ([]byte, error) {
	return t.request(ctx, http.MethodGet, path, "")
}

// request sends a request to the apiPort on a new connection, and returns the body of the response.
func (t *target) request(ctx context.Context, method, path, body string) ([]byte, error) {
	req, err := http.NewRequestWithContext(ctx, method, "http://"+t.ip+apiPort+path, strings.NewReader(body))
	if err != nil {
		return nil, err
	}
	req.Header.Set("Authorization", "Bearer "+apiToken)
	req.Header.Set("Content-Type", "application/json")
	res, err := (&http.Transport{DialContext: t.round.dial, DisableKeepAlives: true}).RoundTrip(req)
	if err != nil {
		return nil, err
	}
	defer res.Body.Close()
	text, err := io.ReadAll(res.Body)
	if res.StatusCode >= http.StatusMultipleChoices {
		return nil, fmt.Errorf("%s %s: %s: %.600s", method, path, res.Status, text)
	}
	return text, err
}
