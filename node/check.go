package node

import (
	"context"
	"fmt"
	"os"

	"github.com/edgeproxy/edgeproxy/config"
	"github.com/edgeproxy/edgeproxy/crdt/sqlite"
	"github.com/edgeproxy/edgeproxy/geo"
	"github.com/edgeproxy/edgeproxy/geo/mmdb"
	"github.com/edgeproxy/edgeproxy/node/internal/installation"
	"github.com/edgeproxy/edgeproxy/node/internal/listeners"
	"github.com/edgeproxy/edgeproxy/node/internal/status/warnings"
	"github.com/edgeproxy/edgeproxy/node/internal/tables"
	"github.com/edgeproxy/edgeproxy/wg/overlay"
)

// Finding is a problem that Check found.
type Finding struct {
	Where   string // file, or table and row
	Problem string
}

// Check opens the files that cfg names and returns all problems. It writes nothing. A database that does not exist is a problem.
func Check(ctx context.Context, cfg *config.Config) []Finding {
	var found []Finding
	add := func(where string, err error) {
		if err != nil {
			found = append(found, Finding{where, err.Error()})
		}
	}
	add("start", installation.CheckLeft(cfg.DBPath, cfg.Drain, false))
	table, err := countryTable(cfg)
	add("configuration", err)
	if err != nil {
		table, _ = geo.NewTable(nil)
	}
	_, err = mmdb.New(mmdb.Config{Path: cfg.GeoIPPath}, table)
	add("country database", err)

	img, err := sqlite.Inspect(ctx, cfg.DBPath)
	if err != nil {
		add("routing database", err)
		return found
	}
	snap := tables.FromImage(selfPOP(cfg, ""), img, regionPositions(cfg))
	for _, p := range snap.Problems {
		found = append(found, Finding{fmt.Sprintf("%s %q", p.Table, p.ID), p.Field + ": " + p.Message})
	}
	own := Addrs{Listen: cfg.Listen, API: cfg.APIAddr, Gossip: cfg.GossipAddr, Sync: cfg.SyncAddr, DNS: cfg.DNSListen()}
	for _, f := range listeners.PlanFaults(snap.Services, own.purposes()) {
		found = append(found, Finding{fmt.Sprintf("services %q", f.App), f.Listen + ": " + f.Error})
	}
	for _, p := range overlay.Problems(img.WGPops, img.WGPeers, cfg.WGNetworks) {
		found = append(found, Finding{fmt.Sprintf("overlay %q", p.Name), p.Message})
	}
	return found
}

// CheckAdvice returns sentences about valid settings and routes that probably close more than the operator wants. It writes nothing.
func CheckAdvice(ctx context.Context, cfg *config.Config) (sentences []string) {
	for _, root := range cfg.PHPLinkRoots {
		if _, err := os.Stat(root); os.IsNotExist(err) {
			sentences = append(sentences, fmt.Sprintf("php_link_roots has %q, which does not exist; correct or remove it", root))
		}
	}
	img, err := sqlite.Inspect(ctx, cfg.DBPath)
	if err != nil {
		return sentences // Check reports it
	}
	for _, w := range warnings.ClosedDirectories(tables.FromImage(selfPOP(cfg, ""), img, regionPositions(cfg))) {
		sentences = append(sentences, w.Text)
	}
	return sentences
}
