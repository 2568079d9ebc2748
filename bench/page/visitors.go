//go:build linux

package main

import (
	"bytes"
	"compress/gzip"
	"context"
	"crypto/sha256"
	"crypto/tls"
	"encoding/base64"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"os/exec"
	"regexp"
	"strconv"
	"syscall"
	"time"

	"golang.org/x/sync/errgroup"
)

const visitTimeout = time.Minute

// visitor is a client of HTTP/2 with one new connection and no cache. It ignores Early Hints.
type visitor struct {
	*http.ClientConn
	began time.Time // of its first packet
}

func (t *target) connect(ctx context.Context) (*visitor, error) {
	v := &visitor{}
	transport := &http.Transport{
		TLSClientConfig:   &tls.Config{InsecureSkipVerify: true, CurvePreferences: []tls.CurveID{tls.X25519}},
		ForceAttemptHTTP2: true,
		DialContext: func(ctx context.Context, _, _ string) (c net.Conn, err error) {
			err = t.world.visitor.Do(func() error {
				v.began = time.Now()
				c, err = new(net.Dialer).DialContext(ctx, "tcp", t.addr)
				return err
			})
			return c, err
		},
	}
	var err error
	v.ClientConn, err = transport.NewClientConn(ctx, "https", siteName+":443")
	return v, err
}

// answer is an answer whose header has arrived.
type answer struct {
	*http.Response
	body []byte // as it was sent
}

func (v *visitor) ask(ctx context.Context, method, path string, body io.Reader) (*answer, error) {
	req, err := http.NewRequestWithContext(ctx, method, "https://"+siteName+path, body)
	if err != nil {
		return nil, err
	}
	req.Header.Set("Accept-Encoding", "gzip")
	res, err := v.RoundTrip(req)
	return &answer{Response: res}, err
}

// read reads the rest of the body.
func (a *answer) read() error {
	defer a.Body.Close()
	rest, err := io.ReadAll(a.Body)
	a.body = append(a.body, rest...)
	return err
}

// check returns an error unless the answer has this content and came by HTTP/2.
func (a *answer) check(want []byte) error {
	got := a.body
	if r, err := gzip.NewReader(bytes.NewReader(got)); err == nil && a.Header.Get("Content-Encoding") == "gzip" {
		got, _ = io.ReadAll(r) // a damaged body differs
	}
	if a.StatusCode != http.StatusOK || a.ProtoMajor != 2 || !bytes.Equal(got, want) {
		return fmt.Errorf("%s: got %s %s with %d bytes, want the app's %d by HTTP/2", a.Request.URL.Path, a.Proto, a.Status, len(got), len(want))
	}
	return nil
}

// post returns the time from a new visitor's first packet to the answer to a small form.
func (t *target) post(ctx context.Context) (time.Duration, error) {
	ctx, cancel := context.WithTimeout(ctx, visitTimeout)
	defer cancel()
	v, err := t.connect(ctx)
	if err != nil {
		return 0, err
	}
	defer v.Close()
	form := []byte("name=value")
	a, err := v.ask(ctx, http.MethodPost, "/form", bytes.NewReader(form))
	if err == nil {
		err = a.read()
	}
	if err != nil {
		return 0, err
	}
	return time.Since(v.began), a.check(form)
}

// visit returns the times from a new visitor's first packet to the first and the last byte of the page in dir. As a
// browser does, it asks for all assets when the body of the page begins to arrive.
func (t *target) visit(ctx context.Context, s *site, dir string) (first, last time.Duration, err error) {
	ctx, cancel := context.WithTimeout(ctx, visitTimeout)
	defer cancel()
	v, err := t.connect(ctx)
	if err != nil {
		return 0, 0, err
	}
	defer v.Close()
	page, err := v.ask(ctx, http.MethodGet, dir+pageName, nil)
	if err != nil {
		return 0, 0, err
	}
	first = time.Since(v.began)
	page.body = make([]byte, 1)
	if _, err := io.ReadFull(page.Body, page.body); err != nil {
		return 0, 0, err
	}
	var all errgroup.Group
	all.Go(page.read)
	assets := make([]*answer, len(s.assets))
	for i, name := range s.assets {
		all.Go(func() (err error) {
			if assets[i], err = v.ask(ctx, http.MethodGet, dir+name, nil); err != nil {
				return err
			}
			return assets[i].read()
		})
	}
	if err := all.Wait(); err != nil {
		return 0, 0, err
	}
	last = time.Since(v.began)
	for i, name := range s.assets {
		if err := assets[i].check(s.files[name]); err != nil {
			return 0, 0, err
		}
	}
	return first, last, page.check(s.files[pageName])
}

var timerResult = regexp.MustCompile(`<title>loaded (\d+) in ([\d.]+)</title>`)

// browse is visit in Chromium with a new profile. It returns the time to the last byte.
func (b *bench) browse(ctx context.Context, t *target, dir string) (time.Duration, error) {
	ctx, cancel := context.WithTimeout(ctx, b.cfg.slowed(visitTimeout))
	defer cancel()
	cert, err := tls.LoadX509KeyPair(b.certFile(), b.certFile())
	if err != nil {
		return 0, err
	}
	profile, err := os.MkdirTemp(t.Dir, "chromium")
	if err != nil {
		return 0, err
	}
	key := sha256.Sum256(cert.Leaf.RawSubjectPublicKeyInfo) // with a certificate that it does not trust, it caches no hinted assets
	cmd := exec.CommandContext(ctx, b.cfg.chromium, "--headless", "--no-sandbox", "--disable-gpu", "--disable-background-networking", "--dump-dom",
		"--user-data-dir="+profile, "--ignore-certificate-errors-spki-list="+base64.StdEncoding.EncodeToString(key[:]),
		"--host-resolver-rules=MAP "+siteName+" "+t.addr+", MAP * ~NOTFOUND", "https://"+siteName+dir+pageName)
	cmd.Env, cmd.WaitDelay = append(os.Environ(), "HOME="+profile), time.Second
	cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	var dom []byte
	if err := t.world.visitor.Do(func() error { dom, err = cmd.Output(); return err }); err != nil {
		return 0, fmt.Errorf("%s: %w", b.cfg.chromium, err)
	}
	found := timerResult.FindSubmatch(dom)
	if found == nil || string(found[1]) != strconv.Itoa(len(b.site.assets)) {
		return 0, fmt.Errorf("%s has not loaded the whole page: %.100q", b.cfg.chromium, timerResult.Find(dom))
	}
	return time.ParseDuration(string(found[2]) + "ms")
}
