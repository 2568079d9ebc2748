//go:build linux && slow

package main

import (
	"io"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/internal/testkit/needs"
)

// measureAlone runs the rounds of cfg in a network namespace of its own.
func measureAlone(t *testing.T, cfg config) *results {
	t.Helper()
	dir := t.TempDir()
	targets, err := findTargets(t.Context(), cfg, dir)
	if err != nil {
		t.Fatal(err)
	}
	if err := enterOwnNetwork(); err != nil {
		t.Fatal(err)
	}
	rig, err := newRig(cfg, dir, io.Discard)
	if err != nil {
		t.Fatal(err)
	}
	defer rig.close()
	res, err := rig.measure(t.Context(), targets)
	if err != nil {
		t.Fatal(err)
	}
	return res
}

// TestPeersStart: each peer serves a request at each layer, tuned and with its defaults.
func TestPeersStart(t *testing.T) {
	needs.Declare(t, needs.Variant, needs.Root, needs.Debian("caddy", "haproxy", "libnginx-mod-stream", "nginx-light", "php-fpm"))
	measureAlone(t, config{measures: allMeasures(), targets: slices.DeleteFunc(slices.Clone(defaultTargets), isEdgeproxy)}) // no rounds
}

// TestHTTPS: one tiny round of the measures of TLS and HTTPS has every figure of every proxy, and no errors.
func TestHTTPS(t *testing.T) {
	needs.Declare(t, needs.Variant, needs.Machine, needs.Root, needs.Debian("caddy", "haproxy", "libnginx-mod-stream", "nghttp2-client", "nginx-light", "php-fpm"))
	cfg := config{
		rounds: 1, window: 200 * time.Millisecond,
		measures: slices.Concat(tlsMeasures(), httpsMeasures(), siteMeasures(), endpointMeasures(), phpMeasures(), forwardAuthMeasures()),
		conns:    4, streams: 1, idleConns: 50, targets: []string{edgeproxy, haproxy, nginx, caddy},
	}
	res := measureAlone(t, cfg)
	for _, m := range cfg.measures {
		want := len(cfg.targets)
		if m.layer == layerTLS || m.layer == layerSite || m.layer == layerLogin {
			want-- // Caddy, or HAProxy
		} else if m.layer == layerCache || m.layer == layerToSocket || m.layer == layerToTLS || m.layer == layerPHP {
			want = 2 // edgeproxy and one peer
		}
		for _, f := range m.figures {
			if rows := res.rows(f); len(rows) != want {
				t.Errorf("%s: %+v, want a value of each of %s", f.Key, rows, cfg.targets)
			}
		}
	}
	for _, name := range []string{edgeproxy, nginx, caddy} {
		if page, file := res.values["gzip.body"][name][0], res.values["file.body"][name][0]; page > longPageSize/3 || file != fileSize {
			t.Errorf("%s sends %v bytes of the page and %v of the file", name, page, file)
		}
		if script := res.values["script.body"][name][0]; script > scriptSize/3 {
			t.Errorf("%s sends %v bytes of the script", name, script)
		}
	}
	for _, name := range []string{edgeproxy, nginx} {
		if hit, _ := res.values.Summary("hit.body", name); hit.Median > fileSize/3 {
			t.Errorf("%s sends %v bytes of a hit", name, hit.Median)
		}
		if rate, _ := res.values.Summary("hit.rate", name); rate.Median <= httpsConns/missTime.Seconds() {
			t.Errorf("%s answers %v requests a second, as without a cache", name, rate.Median)
		}
	}
	if notes := res.notes(); len(res.errorCounts) > 0 || strings.Count(notes, "edgeproxy to caddy") != len(cfg.measures)-len(tlsMeasures())-1 { // all but hit
		t.Errorf("want no errors, and ratios to Caddy:%s", notes)
	}
}
