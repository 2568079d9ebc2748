package lab

import (
	"context"
	"crypto/rand"
	"database/sql"
	"encoding/base64"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"sync"
	"sync/atomic"
	"time"

	"github.com/edgeproxy/edgeproxy/api"
	"github.com/edgeproxy/edgeproxy/config"
	"github.com/edgeproxy/edgeproxy/geo"
	"github.com/edgeproxy/edgeproxy/internal/loops"
	"github.com/edgeproxy/edgeproxy/node"
	"github.com/rs/zerolog"
)

// regions are the regions of the POPs, in the order in which POPs are added.
var regions = []geo.Region{geo.SA, geo.US, geo.EU, geo.AP}

// app is the app whose backends the clients use.
const app = "myapp"

// pop is one POP: a complete node with its own sockets, directory and routing.db.
type pop struct {
	name          string
	index         int // see popName
	region        geo.Region
	position      geo.Vector
	node          *node.Node
	db            *sql.DB // opened like another program would do it
	dbPath        string
	listen        string
	gossip        string
	inMaintenance atomic.Bool // in maintenance: no client is sent to it
}

// popConfig has the settings that all POPs of a lab share.
type popConfig struct {
	dir     string
	key     string // cluster key
	network *network
	log     zerolog.Logger
}

func newClusterKey() string {
	var secret [32]byte
	rand.Read(secret[:])
	return base64.StdEncoding.EncodeToString(secret[:])
}

// popName returns the name and the region of the i-th POP: pop-sa for the first one in a region,
// pop-sa-2 for the second one. If place is not empty, the POP is the only one of that region.
func popName(i int, place geo.Region) (string, geo.Region) {
	if place != "" {
		return "pop-" + string(place), place
	}
	region := regions[i%len(regions)]
	name := "pop-" + string(region)
	if i >= len(regions) {
		name += fmt.Sprintf("-%d", i/len(regions)+1)
	}
	return name, region
}

// start starts the i-th POP and returns when it serves. It runs until ctx ends. If it ends before
// that, start calls fail with the reason. join is the gossip address of another POP, or "" for the
// first one. place is as for popName.
func (p popConfig) start(ctx context.Context, running *sync.WaitGroup, i int, place geo.Region, join string, fail func(error)) (*pop, error) {
	name, region := popName(i, place)
	dir := filepath.Join(p.dir, name)
	if err := os.Mkdir(dir, 0o700); err != nil {
		return nil, fmt.Errorf("cannot start POP %s: %w", name, err)
	}
	path := filepath.Join(dir, "routing.db")
	cfg, _, err := config.Load(nil, []string{
		"EDGEPROXY_DB_PATH=" + path, "EDGEPROXY_NODE_ID=" + name, "EDGEPROXY_REGION=" + string(region), "EDGEPROXY_APP=" + app,
		"EDGEPROXY_LISTEN_ADDR=127.0.0.1:0", "EDGEPROXY_API_ADDR=127.0.0.1:0",
		"EDGEPROXY_GOSSIP_ADDR=127.0.0.1:0", "EDGEPROXY_SYNC_ADDR=127.0.0.1:0",
		"EDGEPROXY_CLUSTER_KEY=" + p.key, "EDGEPROXY_JOIN=" + join,
		"EDGEPROXY_PROXY_PROTOCOL=on", "EDGEPROXY_TRUSTED_PROXIES=127.0.0.1",
		"EDGEPROXY_DRAIN_SECS=0", "EDGEPROXY_HTTP_ADDR=off",
		"EDGEPROXY_ALLOW_BACKENDS=127.0.0.0/8",
		// On loopback a dead backend refuses at once. If one needs seconds to accept, it is alive and
		// the machine is busy.
		"EDGEPROXY_CONNECT_TIMEOUT_MS=10000",
	}, nil)
	if err != nil {
		return nil, err
	}
	cfg.Networks = map[string]string{rushNetwork: rushRegion}
	position, _ := geo.RegionPosition(region)
	opts := node.Options{Version: "lab", Via: p.network.via(ctx, name), FreePorts: i > 0} // the first POP has the address of the website
	n := node.New(cfg, opts, p.log.With().Str("pop", name).Logger())
	result := make(chan error, 1)
	running.Go(func() {
		err := n.Run(ctx)
		if err == nil && ctx.Err() == nil {
			err = errors.New("the POP stopped unexpectedly")
		}
		if err != nil {
			fail(fmt.Errorf("%s: %w", name, err))
		}
		result <- err
	})
	select {
	case <-n.Ready():
	case err := <-result:
		return nil, fmt.Errorf("cannot start POP %s: %w", name, errors.Join(err, ctx.Err()))
	}
	db, err := openSQL(path)
	if err != nil {
		return nil, err
	}
	a := n.Addrs()
	p.network.setAddrs(name, a.Gossip, a.Sync)
	return &pop{name: name, index: i, region: region, position: position.Vector(), node: n, db: db, dbPath: path, listen: a.Listen, gossip: a.Gossip}, nil
}

// pageURL returns the address of the POP's web page. A cut does not affect it.
func (p *pop) pageURL() string { return "http://" + p.node.Addrs().API }

// waitReady waits until the POP is ready: it then has all records that the other POPs know.
func (p *pop) waitReady(ctx context.Context) error {
	if err := p.waitReadiness(ctx, true); err != nil {
		return fmt.Errorf("POP %s is not ready: %w", p.name, err)
	}
	return nil
}

// waitReadiness waits until the POP reports that it is ready, or, if want is false, that it is not.
func (p *pop) waitReadiness(ctx context.Context, want bool) error {
	_, err := waitUntil(ctx, maxWait, func() bool {
		st, err := p.node.Status(ctx)
		return err == nil && st.Ready == want
	})
	return err
}

// backend returns a backend as the POP routes to it, or the zero value if the POP does not know it.
func (p *pop) backend(ctx context.Context, id string) api.Backend {
	b, _ := p.node.Backend(ctx, id)
	return b
}

// maxWait is the longest time that the lab waits for something. It is much longer than necessary,
// for machines that are busy.
const maxWait = 30 * time.Second

var errTimeout = errors.New("timed out after " + maxWait.String())

// waitUntil calls done until it returns true, and returns the time that this took. It returns
// errTimeout after the timeout, or an error if ctx ends.
func waitUntil(ctx context.Context, timeout time.Duration, done func() bool) (time.Duration, error) {
	start := time.Now()
	for {
		switch {
		case done():
			return time.Since(start), nil
		case time.Since(start) > timeout:
			return timeout, errTimeout
		case !loops.Sleep(ctx, time.Millisecond):
			return time.Since(start), ctx.Err()
		}
	}
}
