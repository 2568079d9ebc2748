//go:build linux

package main

import (
	"context"
	"crypto/rand"
	"encoding/base64"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"time"

	"github.com/edgeproxy/edgeproxy/bench/internal/child"
	"golang.org/x/sys/unix"
)

// pair is two proxies: front takes clients and sends them to back, which reaches the app.
type pair struct {
	front, back *host
	port        int  // at which front takes clients
	https       bool // front terminates TLS
	dir         string
	processes   []*child.Process
}

func (p *pair) addr() string { return fmt.Sprintf("%s:%d", p.front.addr, p.port) }

func (p *pair) start(h *host, cmd *exec.Cmd) error {
	return h.do(func() error {
		name := fmt.Sprintf("%s-%d", filepath.Base(cmd.Path), len(p.processes))
		process, err := child.Start(name, cmd, filepath.Join(p.dir, name+".log"))
		if err == nil {
			p.processes = append(p.processes, process)
		}
		return err
	})
}

// stop kills the proxies, which would otherwise wait for their last bytes on the line.
func (p *pair) stop() (err error) {
	for _, process := range p.processes {
		if process.Ended() {
			err = errors.Join(err, process.Stop())
			continue
		}
		_ = unix.Kill(process.PID(), unix.SIGKILL)
		<-process.Done()
	}
	return err
}

// cpu returns the CPU time that both proxies have used.
func (p *pair) cpu() (sum time.Duration) {
	for _, process := range p.processes {
		var t unix.Timespec
		_ = unix.ClockGettime(int32(^process.PID()<<3|2), &t) // the clock of that process; stop reports one that has ended
		sum += time.Duration(t.Nano())
	}
	return sum
}

func (w *world) startPOPs(ctx context.Context, p *pair) error {
	service := fmt.Sprintf("service add web --listen :%d", p.port)
	if p.https {
		service += " --mode tls-terminate --early-data --sni " + siteName
	}
	backend := "backend add web-1 --app web --region eu --addr " + appAddr
	return w.startMesh(ctx, p, []pop{{"front", p.front, []string{service}}, {"back", p.back, []string{backend}}})
}

// pop is a POP to start, with the commands to give it.
type pop struct {
	name     string
	host     *host
	commands []string
}

func (w *world) startMesh(ctx context.Context, p *pair, pops []pop) error {
	secret := make([]byte, 32)
	rand.Read(secret)
	key := base64.StdEncoding.EncodeToString(secret)
	var seed string
	for _, pop := range pops {
		gossip := fmt.Sprintf("%s:%d", pop.host.addr, w.newPort())
		env := []string{"GOMAXPROCS=2"}
		for name, value := range map[string]string{
			"NODE_ID": pop.name, "REGION": "eu", "DB_PATH": filepath.Join(p.dir, pop.name+".db"), "CERT_DIR": filepath.Dir(w.certFile()),
			"LISTEN_ADDR": "off", "API_ADDR": fmt.Sprintf("127.0.0.1:%d", w.newPort()), "API_TOKEN": key, "CLUSTER_KEY": key, "JOIN": seed,
			"GOSSIP_ADDR": gossip, "SYNC_ADDR": fmt.Sprintf("%s:%d", pop.host.addr, w.newPort()), "ADVERTISE_ADDR": pop.host.addr,
		} {
			env = append(env, "EDGEPROXY_"+name+"="+value)
		}
		seed = gossip
		command := func(line string) *exec.Cmd {
			cmd := exec.Command(w.cfg.edgeproxy, strings.Fields(line)...)
			cmd.Env = env
			return cmd
		}
		if err := p.start(pop.host, command("serve")); err != nil {
			return err
		}
		for _, line := range pop.commands {
			if err := retry(ctx, func() error { return pop.host.run(command(line)) }); err != nil {
				return err
			}
		}
	}
	return nil
}

const haproxyConfig = `global
 nbthread 2
 maxconn 1000
 ssl-default-bind-ciphersuites TLS_AES_128_GCM_SHA256
 ssl-default-server-ciphersuites TLS_AES_128_GCM_SHA256
defaults
 option splice-auto
 timeout connect 2s
 timeout client 1h
 timeout server 1h
listen web
 bind %s
 server next %s
`

// opensslConfig pins the key exchange, because a system may prefer a slow one.
const opensslConfig = "openssl_conf=init\n[init]\nssl_conf=ssl\n[ssl]\nsystem_default=tls\n[tls]\nGroups=X25519\n"

func (w *world) startHAProxies(p *pair) error {
	start := func(h *host, bind, server string) error {
		config, openssl := filepath.Join(p.dir, fmt.Sprint(len(p.processes), ".cfg")), filepath.Join(p.dir, fmt.Sprint(len(p.processes), ".cnf"))
		if err := errors.Join(os.WriteFile(config, fmt.Appendf(nil, haproxyConfig, bind, server), 0o600), os.WriteFile(openssl, []byte(opensslConfig), 0o600)); err != nil {
			return err
		}
		cmd := exec.Command("haproxy", "-db", "-f", config)
		cmd.Env = []string{"OPENSSL_CONF=" + openssl}
		return p.start(h, cmd)
	}
	bind, between, withTLS := p.addr(), fmt.Sprintf("%s:%d", p.back.addr, w.newPort()), " ssl crt "+w.certFile()
	if p.https {
		bind += withTLS
	}
	return errors.Join(start(p.back, between+withTLS, appAddr), start(p.front, bind, between+" ssl ca-file "+w.certFile()))
}

// retry calls try until it succeeds, for at most half a minute.
func retry(ctx context.Context, try func() error) error {
	for end := time.Now().Add(30 * time.Second); ; sleep(ctx, 50*time.Millisecond) {
		if err := try(); err == nil || time.Now().After(end) || ctx.Err() != nil {
			return err
		}
	}
}

func sleep(ctx context.Context, d time.Duration) {
	select {
	case <-time.After(d):
	case <-ctx.Done():
	}
}
