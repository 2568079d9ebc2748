package node

import (
	"context"
	"errors"
	"io/fs"
	"os"
	"time"

	"github.com/edgeproxy/edgeproxy/api"
	"github.com/edgeproxy/edgeproxy/config"
	"github.com/edgeproxy/edgeproxy/crdt/sqlite"
	"github.com/edgeproxy/edgeproxy/geo/mmdb"
	"github.com/edgeproxy/edgeproxy/internal/disk"
	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/node/internal/admin"
	"github.com/edgeproxy/edgeproxy/node/internal/datalayer"
	"github.com/edgeproxy/edgeproxy/node/internal/tables"
	"github.com/edgeproxy/edgeproxy/proxy/route"
	"github.com/edgeproxy/edgeproxy/proxy/route/affinity"
	"github.com/edgeproxy/edgeproxy/wg/device"
	"github.com/rs/zerolog"
)

// File is a routing database without a daemon. The command line uses it.
type File struct {
	db datalayer.Database
	admin.Admin
}

// Status implements api.POP.
func (f *File) Status(ctx context.Context) (api.Status, error) {
	st, err := f.Admin.Status(ctx)
	st.Reasons = append(st.Reasons, "no daemon is running: this status is read from the database file")
	return st, err
}

// OpenFile opens the database and country file that cfg names.
func OpenFile(ctx context.Context, cfg *config.Config) (*File, error) {
	table, err := countryTable(cfg)
	if err != nil {
		return nil, err
	}
	countries, err := mmdb.New(mmdb.Config{Path: cfg.GeoIPPath}, table)
	if err != nil {
		return nil, err
	}
	countries.SetNetworks(regionNetworks(cfg))
	if _, err := os.Stat(cfg.DBPath); errors.Is(err, fs.ErrNotExist) {
		defer disk.InheritOwner(cfg.DBPath)
	}
	store, err := sqlite.Open(ctx, cfg.DBPath)
	if err != nil {
		return nil, err
	}
	router := route.NewRouter(affinity.NewAddresses(0, 0))
	router.Tune(routerSettings(cfg))
	publish := func(u tables.Update) *mesh.Snapshot {
		router.Update(u.Snapshot, time.Now())
		return u.Snapshot
	}
	loader := tables.NewLoader(tables.LoaderConfig{Self: selfPOP(cfg, cfg.NodeID), Positions: regionPositions(cfg)}, store, publish, zerolog.Nop())
	if err := loader.Refresh(ctx); err != nil {
		store.Close()
		return nil, err
	}
	f := &File{}
	f.db.Replace(&datalayer.Layer{Store: store, Loader: loader})
	listen := cfg.Listen
	if listen == config.Off {
		listen = ""
	}
	f.Admin = admin.New(admin.Config{App: cfg.App, Countries: countries, Listen: listen, Now: time.Now, NoMarks: true}, router, &f.db)
	return f, nil
}

// Close closes the database.
func (f *File) Close() error { return f.db.Store().Close() }

// WGFileForRunning adapts an exported file to a running interface of this machine, see
// device.ForRunning.
func WGFileForRunning(file, name string) (string, error) { return device.ForRunning(file, name) }
