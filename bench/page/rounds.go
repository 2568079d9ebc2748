//go:build linux

package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"path/filepath"
	"strings"
	"time"

	"github.com/edgeproxy/edgeproxy/bench/internal/figures"
	"github.com/edgeproxy/edgeproxy/bench/internal/hosts"
	"golang.org/x/sync/errgroup"
)

// The measures, in the order of the table.
const (
	firstByte    = "first byte of a GET"
	post         = "answer to a POST"
	firstVisit   = "first visit"
	another      = "another visitor"
	inChromium   = "another visitor in Chromium"
	afterStart   = "first page after a start"
	afterSilence = "first page after silence"
)

var allMeasures = []string{firstByte, post, firstVisit, another, inChromium, afterStart, afterSilence}

const (
	startPause = 3 * time.Second // from the first request that passes to the first page
	visitPause = 2 * time.Second // the site is small: no visitor finds connections that another has just used
)

// bench is one run.
type bench struct {
	cfg      config
	dir      string
	progress io.Writer
	site     *site
	worlds   map[string]*world // by default congestion control
	started  []*target
	times    figures.Values // in ms, divided by cfg.slow
}

func newBench(cfg config, dir string, progress io.Writer) (*bench, error) {
	b := &bench{cfg: cfg, dir: dir, progress: progress, site: newSite(), worlds: map[string]*world{}, times: figures.Values{}}
	for _, name := range cfg.targets {
		if congestion := b.congestionOf(name); b.worlds[congestion] == nil {
			w, err := newWorld(cfg, congestion, b.site)
			if err != nil {
				return nil, err
			}
			b.worlds[congestion] = w
		}
	}
	return b, hosts.WriteCertificate(b.certFile(), siteName)
}

func (b *bench) certFile() string { return filepath.Join(b.dir, "certs", "site.pem") }

func (b *bench) congestionOf(target string) string {
	switch {
	case strings.HasSuffix(target, withBBR):
		return "bbr"
	case target == edgeproxy && b.cfg.noBBR:
		return "lock cubic"
	}
	return "cubic"
}

// measure plays the rounds. Their proxies stay, so that all rounds can share the last silence.
func (b *bench) measure(ctx context.Context) (err error) {
	defer func() {
		for _, t := range b.started {
			err = errors.Join(err, t.Stop())
		}
	}()
	if b.cfg.downloads {
		return b.measureDownloads(ctx)
	}
	for round := range b.cfg.rounds {
		if err := b.playRound(ctx, round); err != nil {
			return err
		}
	}
	if b.cfg.silence == 0 {
		return nil
	}
	fmt.Fprintf(b.progress, "all rounds: %s of %s\n", afterSilence, b.cfg.silence)
	return b.takeTurns(ctx, b.started, afterSilence, b.cfg.silence)
}

// playRound starts the targets, and measures all but the silence. Each round begins with another target.
func (b *bench) playRound(ctx context.Context, round int) error {
	fmt.Fprintf(b.progress, "round %d of %d: start\n", round+1, b.cfg.rounds)
	var targets []*target
	var starts errgroup.Group
	for i := range b.cfg.targets {
		name := b.cfg.targets[(round+i)%len(b.cfg.targets)]
		t := &target{name: name, world: b.worlds[b.congestionOf(name)]}
		targets, b.started = append(targets, t), append(b.started, t)
		starts.Go(func() error {
			if err := b.start(ctx, t); err != nil {
				return fmt.Errorf("start %s: %w", name, err)
			}
			t.lastVisit = time.Now()
			return nil
		})
	}
	if err := starts.Wait(); err != nil {
		return err
	}
	pause := startPause
	for _, measure := range []string{afterStart, firstVisit, another, post, inChromium} {
		if measure == inChromium && b.cfg.chromium == "" {
			continue
		}
		fmt.Fprintf(b.progress, "round %d of %d: %s\n", round+1, b.cfg.rounds, measure)
		if err := b.takeTurns(ctx, targets, measure, b.cfg.slowed(pause)); err != nil {
			return err
		}
		pause = visitPause
	}
	return nil
}

// takeTurns measures one target after the other, each at least pause after its last visit.
func (b *bench) takeTurns(ctx context.Context, targets []*target, measure string, pause time.Duration) error {
	for _, t := range targets {
		hosts.Sleep(ctx, time.Until(t.lastVisit.Add(pause)))
		if err := b.measureOnce(ctx, t, measure); err != nil {
			return fmt.Errorf("%s, %s: %w", measure, t.name, err)
		}
		t.lastVisit = time.Now()
	}
	return nil
}

// pageDirs has the directory of each measure's page. Only the other visitors ask for one that was visited before.
var pageDirs = map[string]string{afterStart: "/start/", firstVisit: "/page/", another: "/page/", inChromium: "/page/", afterSilence: "/later/"}

func (b *bench) measureOnce(ctx context.Context, t *target, measure string) (err error) {
	var first, last time.Duration
	b.site.assetRequests.Store(0)
	switch measure {
	case post:
		last, err = t.post(ctx)
	case inChromium:
		last, err = b.browse(ctx, t, pageDirs[measure])
	default:
		first, last, err = t.visit(ctx, b.site, pageDirs[measure])
	}
	if err != nil {
		return err
	}
	if n := b.site.assetRequests.Load(); n > 0 && (measure == another || measure == inChromium) && strings.HasPrefix(t.name, nginx) {
		return fmt.Errorf("%d assets have missed the cache, so the comparison would be unfair", n)
	}
	if b.times.Add(measure, t.name, milliseconds(last)/b.cfg.slow); measure == firstVisit {
		b.times.Add(firstByte, t.name, milliseconds(first)/b.cfg.slow)
	}
	return nil
}

func milliseconds(d time.Duration) float64 { return d.Seconds() * 1000 }
