//go:build linux && slow

package main

import (
	"bytes"
	"encoding/json"
	"errors"
	"io"
	"path/filepath"
	"strings"
	"testing"

	"github.com/edgeproxy/edgeproxy/bench/internal/child"
	"github.com/edgeproxy/edgeproxy/bench/internal/hosts"
	"github.com/edgeproxy/edgeproxy/internal/testkit/needs"
)

// TestOneRound checks that every target has every time, and that none beats the lines.
func TestOneRound(t *testing.T) {
	needs.Declare(t, needs.Variant, needs.Root, needs.Debian("caddy", "chromium", "iproute2", "nginx-light"))
	var out bytes.Buffer
	cfg, err := parseFlags([]string{"-rounds=1", "-silence=1s", "-targets=edgeproxy,nginx,caddy", "-json"})
	if err != nil {
		t.Fatal(err)
	}
	if err := run(t.Context(), cfg, &out, io.Discard); err != nil {
		t.Fatal(err)
	}
	var r report
	if err := json.Unmarshal(out.Bytes(), &r); err != nil {
		t.Fatal(err)
	}
	for _, measure := range allMeasures {
		least := r.Limits[measure] * 0.95 // another compressor may do better
		if measure == inChromium {
			least = r.Limits[firstByte] // with hints
		}
		for _, target := range r.Targets {
			if got := r.Times[measure][target]; len(got) != 1 || got[0] < least {
				t.Errorf("%s, %s: %v ms, want one time of at least %.0f", measure, target, got, least)
			}
		}
	}
	out.Reset()
	if err := r.write(&out, false); err != nil || strings.Count(out.String(), "≤") != 7 {
		t.Errorf("want seven goals, got %v:\n%s", err, &out)
	}
}

// TestBBR checks on machines whose default is cubic that visitors of a web site get BBR, and that a POP gives advice if
// its links cannot.
func TestBBR(t *testing.T) {
	needs.Declare(t, needs.Root, needs.Debian("iproute2"))
	bin := filepath.Join(t.TempDir(), "edgeproxy")
	if err := child.BuildEdgeproxy(t.Context(), bin); err != nil {
		t.Fatal(err)
	}
	for _, noBBR := range []bool{false, true} {
		b, err := newBench(config{targets: []string{edgeproxy}, edgeproxy: bin, service: "--website", slow: 1, noBBR: noBBR}, t.TempDir(), io.Discard)
		if err != nil {
			t.Fatal(err)
		}
		pops := &target{name: edgeproxy, world: b.worlds[b.congestionOf(edgeproxy)]}
		defer pops.Stop()
		if err := b.start(t.Context(), pops); err != nil {
			t.Fatal(err)
		}
		v, err := pops.connect(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		defer v.Close()
		check := "ss --tcp --info dst " + pops.world.visitor.Addr + " | grep -w bbr"
		if noBBR {
			check = "grep links-without-bbr " + filepath.Join(pops.Dir, "edgeproxy-0.log")
		}
		if err := hosts.Retry(t.Context(), func() error { return pops.world.near.Shell(check) }); err != nil {
			t.Error(err)
		}
	}
}

// TestLittleWaitsInTheSocket asks the kernel how much of a download is unsent, while the benchmark measures it.
func TestLittleWaitsInTheSocket(t *testing.T) {
	needs.Declare(t, needs.Root, needs.Debian("iproute2"))
	bin := filepath.Join(t.TempDir(), "edgeproxy")
	b, err := newBench(config{targets: []string{edgeproxy}, edgeproxy: bin, service: "--website", slow: 1, downloads: true}, t.TempDir(), io.Discard)
	if err := errors.Join(err, child.BuildEdgeproxy(t.Context(), bin)); err != nil {
		t.Fatal(err)
	}
	pop := &target{name: edgeproxy, world: b.worlds["cubic"]}
	defer pop.Stop()
	if err := b.startNear(t.Context(), pop); err != nil {
		t.Fatal(err)
	}
	done := make(chan error, 1)
	go func() { done <- b.download(t.Context(), pop, downloadTrips[1]) }()
	afterOneMB := "ss --tcp --info dst " + pop.world.visitor.Addr + " | grep -E 'bytes_acked:[0-9]{7}.* notsent:1?[0-9]{1,5} '"
	if err := errors.Join(hosts.Retry(t.Context(), func() error { return pop.world.near.Shell(afterOneMB) }), <-done); err != nil {
		t.Errorf("want less than 200 KB unsent: %v", err)
	}
}

func TestSiteShrinksLikeARealOne(t *testing.T) {
	if plain, compressed := newSite().sizes(); plain/10_000 != 106 || compressed < plain*27/100 || compressed > plain*33/100 {
		t.Errorf("%d bytes, %d with gzip", plain, compressed)
	}
}

func TestBadFlags(t *testing.T) {
	for _, arg := range []string{"more", "-rounds=0", "-slow=6", "-slow=NaN", "-loss=-1", "-silence=-1s", "-targets=haproxy", "-targets=nginx,nginx"} {
		if _, err := parseFlags([]string{arg}); err == nil {
			t.Errorf("%s is accepted", arg)
		}
	}
}
