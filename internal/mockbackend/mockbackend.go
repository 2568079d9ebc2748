// Package mockbackend has backends that answer with their own name, so that a test or a lab can see
// which backend a connection has reached.
//
//	b, err := mockbackend.New(mockbackend.Config{Region: "eu", Port: 9001}) // HTTP; see also NewTCP and NewBoth
//	if err != nil {
//		return err
//	}
//	ln, err := net.Listen("tcp", "127.0.0.1:9001")
//	if err != nil {
//		return err
//	}
//	err = b.Serve(ctx, ln) // nil when ctx ends
//
// When Serve returns, its listener, connections and goroutines have ended. One backend can serve
// several listeners, which share its counters. The counters can be read at any time.
//
// The backends have no TLS and no health checks.
package mockbackend

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"strings"
	"sync/atomic"
	"time"
	"unicode"
)

// DefaultRegion is the region of a backend if Config.Region is empty.
const DefaultRegion = "eu"

// Config has the data that the backend identifies itself with. It has no address to listen on, because the
// listener is an argument of Serve.
type Config struct {
	ID       string           // mock-{region}-{port} if empty
	Region   string           // DefaultRegion if empty
	Port     int              // only reported; 0 to 65535
	Hostname string           // only reported; the name of this machine if empty
	Now      func() time.Time // time.Now if nil
}

// Validate returns an error that lists all problems of the configuration.
func (c Config) Validate() error {
	var errs []error
	if c.Port < 0 || c.Port > 65535 {
		errs = append(errs, fmt.Errorf("port %d: must be 0 to 65535", c.Port))
	}
	for _, f := range []struct{ key, value string }{{"id", c.ID}, {"region", c.Region}} {
		// Both are part of the greeting, which must be one line.
		if strings.ContainsFunc(f.value, unicode.IsControl) {
			errs = append(errs, fmt.Errorf("%s %q: control characters are not allowed", f.key, f.value))
		}
	}
	return errors.Join(errs...)
}

// backend is the common part of all kinds of backends: the configuration and the counters.
type backend struct {
	cfg     Config
	started time.Time

	accepted, open, requests atomic.Int64
	broken                   atomic.Bool // see HTTP.SetBroken

	slowInFlight atomic.Int64 // requests for /api/slow
}

// init validates cfg, adds the defaults and stores it.
func (b *backend) init(cfg Config) error {
	if err := cfg.Validate(); err != nil {
		return fmt.Errorf("mock backend: %w", err)
	}
	if cfg.Region == "" {
		cfg.Region = DefaultRegion
	}
	if cfg.ID == "" {
		cfg.ID = fmt.Sprintf("mock-%s-%d", cfg.Region, cfg.Port)
	}
	if cfg.Hostname == "" {
		cfg.Hostname, _ = os.Hostname() // an error does not matter, because the name is only reported
	}
	if cfg.Now == nil {
		cfg.Now = time.Now
	}
	b.cfg, b.started = cfg, cfg.Now()
	return nil
}

// ID returns the name that the backend answers with.
func (b *backend) ID() string { return b.cfg.ID }

// Region returns the region that the backend answers with.
func (b *backend) Region() string { return b.cfg.Region }

// Accepted returns the number of connections that were accepted so far.
func (b *backend) Accepted() int64 { return b.accepted.Load() }

// Open returns the number of open connections.
func (b *backend) Open() int64 { return b.open.Load() }

// Requests returns the number of HTTP requests or lines that were answered so far.
func (b *backend) Requests() int64 { return b.requests.Load() }

// closeOnDone closes c when ctx ends. The caller must call release when it does not need c any
// more. After that, closeOnDone does not use c.
func closeOnDone(ctx context.Context, c io.Closer) (release func()) {
	closed := make(chan struct{})
	stop := context.AfterFunc(ctx, func() {
		defer close(closed)
		_ = c.Close() // an error does not matter any more
	})
	return func() {
		if !stop() {
			<-closed
		}
	}
}
