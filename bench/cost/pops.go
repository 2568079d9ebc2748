//go:build linux

package main

import (
	"context"
	"crypto/rand"
	"database/sql"
	"encoding/base64"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/edgeproxy/edgeproxy/api"
	"github.com/edgeproxy/edgeproxy/bench/internal/child"
	"github.com/edgeproxy/edgeproxy/crdt/sqlite"
)

// Ports of every POP, at its own address, and of the servers behind them.
const (
	clientPort = 8080
	apiPort    = 8180
	gossipPort = 7946
	syncPort   = 7947
	serverPort = 9000 // of all backends except the probe
	probePort  = 9001
	closedPort = 9002
	dnsPort    = 5353
)

// apiToken also lets a developer fetch profiles from the POPs while they are measured.
const apiToken = "bench"

// fewBackends is the size of a small table.
const fewBackends = 100

// pollInterval is the time between two questions to a process that is awaited.
const pollInterval = 50 * time.Millisecond

// pop is a running POP.
type pop struct {
	*child.Process
	ip  string
	db  string // path of its database
	api *api.Client
}

func (p *pop) addr(port int) string { return fmt.Sprintf("%s:%d", p.ip, port) }

// mesh is a mesh of running POPs.
type mesh []*pop

// startMesh starts POPs at 127.network.0.1 and the next addresses, and waits until all have the backends.
// The caller must stop the mesh, even if there is an error.
func startMesh(ctx context.Context, cfg config, network, pops, backends int) (m mesh, err error) {
	key := newKeySetting()
	for i := range pops {
		p, err := startPOP(ctx, cfg, fmt.Sprintf("127.%d.0.%d", network, i+1), key, m.joinSetting())
		if err != nil {
			return m, err
		}
		m = append(m, p)
	}
	if err := m.await(ctx, func(p *pop) error { return p.checkMembers(ctx, pops) }); err != nil {
		return m, err
	}
	if err := m[0].exec(ctx, insertBackends, backends, serverPort); err != nil {
		return m, err
	}
	return m, m.await(ctx, func(p *pop) error { return p.checkRows(ctx, "backends", backends) })
}

// joinSetting returns the seeds of a further POP. They are all POPs, because news of many joins at once takes a minute to reach all by gossip.
func (m mesh) joinSetting() string {
	var seeds []string
	for _, p := range m {
		seeds = append(seeds, p.addr(gossipPort))
	}
	return "JOIN=" + strings.Join(seeds, ",")
}

// newKeySetting returns the setting of a new cluster key.
func newKeySetting() string {
	secret := make([]byte, 32)
	rand.Read(secret)
	return "CLUSTER_KEY=" + base64.StdEncoding.EncodeToString(secret)
}

// countTo is the start of a statement that has the table n with the numbers i below ?1.
const countTo = "WITH RECURSIVE n(i) AS (SELECT 0 UNION ALL SELECT i + 1 FROM n WHERE i + 1 < ?1) "

// insertBackends adds ?1 backends at the port ?2. They are in one region, which is not that of the POPs.
const insertBackends = countTo + `INSERT INTO backends (id, app, region, wg_ip, port, healthy, weight, soft_limit, hard_limit)
	SELECT 'b-' || i, 'bench', 'us', '127.250.0.' || (1 + i % 100), ?2, 1, 1, 100, 0 FROM n`

// ownIP stands for the address of a POP in its settings.
const ownIP = "{ip}"

func startPOP(ctx context.Context, cfg config, ip string, settings ...string) (*pop, error) {
	dir := filepath.Join(cfg.dir, ip)
	p := &pop{ip: ip, db: filepath.Join(dir, "routing.db")}
	cmd := exec.Command(cfg.edgeproxy, "serve")
	cmd.Env = slices.DeleteFunc(os.Environ(), func(v string) bool { return strings.HasPrefix(v, "EDGEPROXY_") })
	for _, setting := range append([]string{
		"NODE_ID=pop-" + ip, "REGION=sa", "DB_PATH=" + p.db, "API_TOKEN=" + apiToken, "ADVERTISE_ADDR=" + ip,
		"LISTEN_ADDR=" + p.addr(clientPort), "API_ADDR=" + p.addr(apiPort), "GOSSIP_ADDR=" + p.addr(gossipPort), "SYNC_ADDR=" + p.addr(syncPort),
		"HEALTH_CHECK=off", "BINDING_TTL_SECS=0",
	}, settings...) {
		cmd.Env = append(cmd.Env, "EDGEPROXY_"+strings.ReplaceAll(setting, ownIP, ip))
	}
	var err error
	if p.api, err = api.Dial(p.addr(apiPort), apiToken); err != nil {
		return nil, err
	}
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return nil, err
	}
	if p.Process, err = child.Start("the POP at "+ip, cmd, filepath.Join(dir, "log")); err != nil {
		return nil, err
	}
	if err := (mesh{p}).await(ctx, func(p *pop) error { return p.api.Health(ctx) }); err != nil {
		_ = p.Stop() // err has its output
		return nil, err
	}
	return p, nil
}

// await waits until check succeeds for every POP. It returns an error if a POP ends.
func (m mesh) await(ctx context.Context, check func(*pop) error) error {
	for _, p := range m {
		err := await(ctx, pollInterval, func() error {
			if p.Ended() {
				return nil
			}
			return check(p)
		})
		if err == nil && p.Ended() {
			err = errors.New("has ended")
		}
		if err != nil {
			return fmt.Errorf("the POP at %s: %w\n%s", p.ip, err, p.Output())
		}
		p.api.Close()
	}
	return nil
}

func (p *pop) checkMembers(ctx context.Context, want int) error {
	members, err := p.api.Members(ctx)
	if err == nil && len(members) < want {
		err = fmt.Errorf("knows %d of %d POPs", len(members), want)
	}
	return err
}

// checkRows returns an error unless the table has so many rows.
func (p *pop) checkRows(ctx context.Context, table string, want int) error {
	return p.withDatabase(func(db *sql.DB) error {
		var n int
		err := db.QueryRowContext(ctx, "SELECT count(*) FROM "+table).Scan(&n)
		if err == nil && n != want {
			err = fmt.Errorf("has %d rows in %s, want %d", n, table, want)
		}
		return err
	})
}

// exec writes to the POP's database, as an operator does with sqlite3.
func (p *pop) exec(ctx context.Context, statement string, args ...any) error {
	return p.withDatabase(func(db *sql.DB) error {
		_, err := db.ExecContext(ctx, statement, args...)
		return err
	})
}

func (p *pop) withDatabase(use func(*sql.DB) error) error {
	db, err := sql.Open(sqlite.Driver, p.db)
	if err != nil {
		return err
	}
	defer db.Close()
	db.SetMaxOpenConns(1)
	if _, err := db.Exec("PRAGMA busy_timeout = 60000"); err != nil {
		return err
	}
	return use(db)
}

func (m mesh) processes() (all []*child.Process) {
	for _, p := range m {
		all = append(all, p.Process)
	}
	return all
}

func (m mesh) stop() { stopAll(m.processes()) }

func stopAll(processes []*child.Process) {
	var all sync.WaitGroup
	for _, p := range processes {
		all.Go(func() {
			if err := p.Stop(); err != nil {
				progress("%v", err)
			}
		})
	}
	all.Wait()
}

// cpuTime returns the mean CPU time that the POPs have used.
func (m mesh) cpuTime() (sum time.Duration) {
	for _, p := range m {
		used, _ := child.CPUTime(p.PID()) // stop reports a POP that has ended
		sum += used
	}
	return sum / time.Duration(len(m))
}

// cpuPercent calls run, and returns the mean share of a core that the POPs used meanwhile.
func (m mesh) cpuPercent(run func() error) (float64, error) {
	began, before := time.Now(), m.cpuTime()
	err := run()
	return 100 * float64(m.cpuTime()-before) / float64(time.Since(began)), err
}

// sockets returns the mean number of sockets that the POPs have open.
func (m mesh) sockets() float64 {
	n := 0
	for _, p := range m {
		files, _ := filepath.Glob(fmt.Sprintf("/proc/%d/fd/*", p.PID()))
		for _, file := range files {
			if target, _ := os.Readlink(file); strings.HasPrefix(target, "socket:") {
				n++
			}
		}
	}
	return float64(n) / float64(len(m))
}

// loopbackBytes returns the bytes that were sent in this network namespace, with the headers of IP, TCP and UDP.
func loopbackBytes() (n float64, err error) {
	text, err := os.ReadFile("/proc/self/net/dev")
	if err == nil {
		_, counters, _ := strings.Cut(string(text), " lo:")
		_, err = fmt.Sscan(counters, &n)
	}
	return n, err
}
