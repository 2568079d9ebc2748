//go:build linux

package main

import (
	"context"
	"crypto/elliptic"
	"database/sql"
	"errors"
	"fmt"
	"io/fs"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"github.com/edgeproxy/edgeproxy/bench/internal/child"
	"github.com/edgeproxy/edgeproxy/bench/internal/tuning"
	"github.com/edgeproxy/edgeproxy/crdt/sqlite" // for the driver of this build, to write routing.db
)

// Names of targets. Tests have further ones.
const (
	edgeproxy          = "edgeproxy"           // with its default relay, which uses epoll
	edgeproxyGoroutine = "edgeproxy-goroutine" // the same binary with two goroutines per connection
	edgeproxyWebsite   = "edgeproxy-website"   // for HTTPS, its service has --website
	edgeproxyRoutes    = "edgeproxy-routes"    // for HTTPS, its service has 200 routes
	edgeproxyLimit     = "edgeproxy-limit"     // as edgeproxy-routes, and the page has a rate limit
	edgeproxyRetry     = "edgeproxy-retry"     // its service has --retry
	edgeproxyStateless = "edgeproxy-stateless" // its service has --stateless
	edgeproxyQueue     = "edgeproxy-queue"     // its service has --queue-timeout 1s
	edgeproxyMatch     = "edgeproxy-match"     // its service has 16 rules of --match
	edgeproxyBefore    = "edgeproxy-before"    // the binary of -before
	haproxy            = "haproxy"
	nginx              = "nginx"
	caddy              = "caddy"
	haproxyDefault     = haproxy + tuning.Default
	nginxDefault       = nginx + tuning.Default
	caddyDefault       = caddy + tuning.Default
	direct             = "direct" // no proxy: shows the limit of the load generator and the backends
)

var defaultTargets = []string{edgeproxy, edgeproxyGoroutine, edgeproxyRetry, edgeproxyQueue, haproxy, haproxyDefault, nginx, nginxDefault, caddy, caddyDefault}

// threads is the number of threads or workers of each proxy.
const threads = 2

// target is a proxy to measure, or direct.
type target struct {
	name     string
	version  string
	backends []netip.AddrPort // nine that no other target uses; the measure many repeats them
	sources  []netip.Addr     // addresses of its clients; no other target has them
	command  commandFunc      // nil for direct: clients connect to the backends
	program  string           // replaces command for layerQueue
	curve    elliptic.Curve   // of the keys of its twins' certificates

	layer layer
	twins map[layer]*target // the same program as a proxy for other layers
}

// commandFunc prepares dir and returns the command that serves on listen and forwards to backends.
type commandFunc func(ctx context.Context, dir string, listen netip.AddrPort, backends []netip.AddrPort, free *ports) (*exec.Cmd, error)

// setAddrs gives the n-th target its addresses: 127.20+n.0.1–9 for backends, 127.120+n.0.1–64 for clients.
func (t *target) setAddrs(n int, port uint16) {
	t.backends, t.sources = nil, nil
	for i := range 9 {
		t.backends = append(t.backends, netip.AddrPortFrom(netip.AddrFrom4([4]byte{127, byte(20 + n), 0, byte(1 + i)}), port))
	}
	for i := range 64 {
		t.sources = append(t.sources, netip.AddrFrom4([4]byte{127, byte(120 + n), 0, byte(1 + i)}))
	}
}

func targetNames(ts []*target) string {
	var out []string
	for _, t := range ts {
		out = append(out, strings.TrimSpace(t.name+" "+t.version))
	}
	return strings.Join(out, ", ")
}

// findTargets returns the targets that cfg names. If it names none, it returns the default ones that are installed.
func findTargets(ctx context.Context, cfg config, dir string) ([]*target, error) {
	wanted := cfg.targets
	if len(wanted) == 0 {
		wanted = defaultTargets
	}
	if cfg.before != "" {
		wanted = append(slices.Clone(wanted), edgeproxyBefore)
	}
	curve := elliptic.P256()
	if cfg.p384 {
		curve = elliptic.P384()
	}
	var out []*target
	for _, name := range wanted {
		t := &target{name: name, curve: curve, twins: make(map[layer]*target)}
		var err error
		switch name {
		case edgeproxy, edgeproxyWebsite, edgeproxyRoutes, edgeproxyLimit, edgeproxyRetry, edgeproxyStateless, edgeproxyQueue, edgeproxyMatch:
			err = t.useEdgeproxy(ctx, cfg.edgeproxy, dir, "auto")
		case edgeproxyGoroutine:
			err = t.useEdgeproxy(ctx, cfg.edgeproxy, dir, "goroutine")
		case edgeproxyBefore:
			err = t.useEdgeproxy(ctx, cfg.before, dir, "auto")
		case haproxy, haproxyDefault:
			err = t.useHAProxy(ctx)
		case nginx, nginxDefault:
			err = t.useNginx(ctx)
		case caddy, caddyDefault:
			err = t.useCaddy(ctx)
		case direct:
		default:
			others := []string{edgeproxyWebsite, edgeproxyRoutes, edgeproxyLimit, edgeproxyStateless, edgeproxyMatch, direct}
			err = fmt.Errorf("unknown target %q; there are %s", name, strings.Join(slices.Concat(defaultTargets, others), ", "))
		}
		if errors.Is(err, exec.ErrNotFound) && len(cfg.targets) == 0 {
			fmt.Fprintf(os.Stderr, "%s left out: %v\n", name, err)
			continue
		}
		if err != nil {
			return nil, err
		}
		if slices.ContainsFunc(out, func(o *target) bool { return o.name == name }) {
			return nil, fmt.Errorf("target %s is named twice", name)
		}
		out = append(out, t)
	}
	if len(out) == 0 {
		return nil, errors.New("no target to measure")
	}
	return out, nil
}

// findProgram returns the path of a program on PATH or in /usr/sbin, where Debian installs daemons.
func findProgram(name string) (string, error) {
	path, err := exec.LookPath(name)
	if err != nil {
		if p, err := exec.LookPath("/usr/sbin/" + name); err == nil {
			return p, nil
		}
	}
	return path, err
}

// versionOf runs a program and returns the first thing in its output that looks like a version.
func versionOf(ctx context.Context, path, flag string) string {
	out, _ := exec.CommandContext(ctx, path, flag).CombinedOutput() // the version is only printed
	return string(regexp.MustCompile(`\d+\.\d+(\.\d+)*`).Find(out))
}

// useEdgeproxy uses the binary at path, or builds one in dir if path is empty. relay is its EDGEPROXY_RELAY.
func (t *target) useEdgeproxy(ctx context.Context, path, dir, relay string) error {
	bin, err := filepath.Abs(path)
	if path == "" {
		bin = filepath.Join(dir, edgeproxy)
		if _, err = os.Stat(bin); err != nil {
			err = child.BuildEdgeproxy(ctx, bin)
		}
	} else if err == nil {
		_, err = os.Stat(bin)
	}
	if err != nil {
		return fmt.Errorf("%w\n(-targets %s,%s measures without edgeproxy)", err, haproxy, nginx)
	}
	t.command = func(ctx context.Context, dir string, listen netip.AddrPort, backends []netip.AddrPort, free *ports) (*exec.Cmd, error) {
		db := filepath.Join(dir, "routing.db")
		if err := writeRoutingDB(ctx, db, backends); err != nil {
			return nil, fmt.Errorf("write %s: %w", db, err)
		}
		api, err := free.take()
		if err != nil {
			return nil, err
		}
		cmd := exec.Command(bin, "serve")
		for _, kv := range os.Environ() { // the caller's settings must not affect the measurement
			if !strings.HasPrefix(kv, "EDGEPROXY_") {
				cmd.Env = append(cmd.Env, kv)
			}
		}
		cmd.Env = append(cmd.Env,
			"EDGEPROXY_LISTEN_ADDR="+listen.String(),
			"EDGEPROXY_DB_PATH="+db,
			fmt.Sprintf("EDGEPROXY_API_ADDR=127.0.0.1:%d", api),
			"EDGEPROXY_REGION=sa",
			"EDGEPROXY_RELAY="+relay,
			"EDGEPROXY_PIN_WORKERS=on",   // as in deploy/edgeproxy.service
			"EDGEPROXY_HEALTH_CHECK=off", // as for the other proxies
			fmt.Sprintf("GOMAXPROCS=%d", threads))
		return cmd, nil
	}
	if option, ok := serviceOptions[t.name]; ok {
		t.addOptionTwins(ctx, bin, option.flags[0])
	} else if t.name != edgeproxyGoroutine { // goroutines serve TLS and HTTP with either relay
		t.addEdgeproxyTwins(ctx, bin)
	}
	return nil
}

// writeRoutingDB creates a database with only the table backends, unless the file exists from an earlier start.
func writeRoutingDB(ctx context.Context, path string, backends []netip.AddrPort) error {
	if _, err := os.Stat(path); !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	db, err := sql.Open(sqlite.Driver, path)
	if err != nil {
		return err
	}
	defer db.Close()
	if _, err := db.ExecContext(ctx, `CREATE TABLE backends (id TEXT PRIMARY KEY, app TEXT, region TEXT, wg_ip TEXT, port INTEGER,
		healthy INTEGER, weight INTEGER, soft_limit INTEGER, hard_limit INTEGER, deleted INTEGER DEFAULT 0)`); err != nil {
		return err
	}
	tx, err := db.BeginTx(ctx, nil)
	if err != nil {
		return err
	}
	defer tx.Rollback()
	for i, b := range backends {
		region := []string{"sa", "us", "eu"}[i/3%3]
		if _, err := tx.ExecContext(ctx, `INSERT INTO backends VALUES (?, 'bench', ?, ?, ?, 1, 1, 10000, 0, 0)`,
			fmt.Sprintf("%s-node-%d", region, i/9*3+i%3+1), region, b.Addr().String(), b.Port()); err != nil {
			return err
		}
	}
	return tx.Commit()
}
