// Command mock-backend runs a backend that answers with its own name, by HTTP or as lines of text.
//
//	mock-backend -port 9001 -region eu -id mock-eu-1 &
//	mock-backend -port 9002 -region eu -tcp &       # -tcp -http: both
//	curl -s localhost:9001/health           # OK - mock-eu-1 (eu)
//	mock-backend -call localhost:9002 -n 5  # opens five connections at the same time and prints which backends answer
//
// The image of the compose lab has no shell and no sqlite3. There the command also adds the backend to
// routing.db (-register) and runs the clients (-call -from -every).
//
// On SIGTERM or SIGINT it closes all connections and exits with 0. Exit code 2 means that the command
// line is wrong. The backends themselves are in internal/mockbackend.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"net"
	"net/netip"
	"os"
	"os/signal"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/edgeproxy/edgeproxy/api"
	"github.com/edgeproxy/edgeproxy/internal/mockbackend"
)

var errUsage = errors.New("usage")

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGTERM, syscall.SIGINT)
	err := run(ctx, os.Args[1:], os.Stdout, os.Stderr)
	stop()
	switch {
	case errors.Is(err, flag.ErrHelp):
	case errors.Is(err, errUsage):
		os.Exit(2)
	case err != nil:
		fmt.Fprintln(os.Stderr, "mock-backend:", err)
		os.Exit(1)
	}
}

// settings are the values of the flags.
type settings struct {
	port, conns        int
	region, id, addr   string
	tcp, http          bool
	register, token    string
	app                string
	weight, soft, hard int64
	callAddr, from     string
	interval           time.Duration
	clients            netip.Prefix
}

const callTimeout = 10 * time.Second

// parseFlags parses the command line. If that is wrong it writes the reason to out and returns
// errUsage. After -help it returns flag.ErrHelp.
func parseFlags(args []string, out io.Writer) (s settings, err error) {
	flags := flag.NewFlagSet("mock-backend", flag.ContinueOnError)
	flags.SetOutput(out)
	flags.IntVar(&s.port, "port", 9001, "TCP port; 0 chooses a free port")
	flags.StringVar(&s.region, "region", mockbackend.DefaultRegion, "region to report")
	flags.StringVar(&s.id, "id", "", "name to report (default mock-{region}-{port})")
	flags.StringVar(&s.addr, "addr", "", "address to listen on, without port (default every address)")
	flags.BoolVar(&s.tcp, "tcp", false, "greet and echo lines of text instead of HTTP")
	flags.BoolVar(&s.http, "http", false, "with -tcp: answer HTTP requests too; a client that sends nothing is then greeted after a second")
	flags.StringVar(&s.register, "register", "", "URL of an edgeproxy's API: add this backend to its routing database; needs -addr")
	flags.StringVar(&s.token, "token", "", "with -register: secret of the API, or @file (default the run token of a POP of this machine)")
	flags.StringVar(&s.app, "app", "myapp", "with -register: name of the app")
	flags.Int64Var(&s.weight, "weight", 1, "with -register: weight")
	flags.Int64Var(&s.soft, "soft", 50, "with -register: soft limit of connections")
	flags.Int64Var(&s.hard, "hard", 100, "with -register: hard limit of connections")
	flags.StringVar(&s.callAddr, "call", "", "run as a client: connect to host:port and print which backend answers")
	flags.StringVar(&s.from, "from", "", "with -call: client address to send in a PROXY header; with a prefix, each connection uses its next address")
	flags.IntVar(&s.conns, "n", 1, "with -call: number of concurrent connections")
	flags.DurationVar(&s.interval, "every", 0, "with -call: repeat at this interval")
	if err := flags.Parse(args); errors.Is(err, flag.ErrHelp) {
		return s, err
	} else if err != nil {
		return s, errUsage
	}
	fail := func(format string, a ...any) (settings, error) {
		fmt.Fprintf(out, format+"\n", a...)
		return s, errUsage
	}
	if flags.NArg() > 0 {
		return fail("unexpected argument %q; run with -help for the flags", flags.Arg(0))
	}
	if _, _, err := net.SplitHostPort(s.addr); err == nil {
		return fail("-addr %s: give the address alone, the port goes in -port", s.addr)
	}
	if _, err := netip.ParseAddr(s.addr); err != nil && s.register != "" {
		return fail("-register needs -addr with the IP address by which edgeproxy reaches this backend")
	}
	if s.clients, err = parseNetwork(s.from); err != nil && s.from != "" {
		return fail("-from %s: neither an IP address nor a prefix", s.from)
	}
	return s, nil
}

// parseNetwork parses a prefix, or an address as a prefix with only that address.
func parseNetwork(text string) (netip.Prefix, error) {
	if a, err := netip.ParseAddr(text); err == nil {
		return a.Prefix(a.BitLen())
	}
	return netip.ParsePrefix(text)
}

// run runs the backend, or the client with -call, until ctx ends. The answers that a client gets go
// to stdout, and messages for the user to out. errUsage and flag.ErrHelp are already explained
// there.
func run(ctx context.Context, args []string, stdout, out io.Writer) error {
	s, err := parseFlags(args, out)
	if err != nil {
		return err
	}
	if s.callAddr != "" {
		return call(ctx, s, stdout, out)
	}
	ln, err := new(net.ListenConfig).Listen(ctx, "tcp", net.JoinHostPort(s.addr, strconv.Itoa(s.port)))
	if err != nil {
		return fmt.Errorf("%w; choose another address with -addr or -port", err)
	}
	defer ln.Close()
	addr := ln.Addr().(*net.TCPAddr)
	cfg := mockbackend.Config{ID: s.id, Region: s.region, Port: addr.Port}
	b, kind, err := newBackend(cfg, s)
	if err != nil {
		return err
	}
	fmt.Fprintf(out, "%s (%s) serves %s on %s\n", b.ID(), b.Region(), kind, ln.Addr())
	if s.register != "" { // only now, because clients connect as soon as they know the backend
		if err := register(ctx, s, b, addr.AddrPort()); err != nil {
			return err
		}
	}
	return b.Serve(ctx, ln)
}

// register adds the backend to the database of an edgeproxy. It reads the token from a file if -token
// starts with @. It leaves a backend that exists already, because an operator may have changed it.
func register(ctx context.Context, s settings, b server, addr netip.AddrPort) error {
	token, err := s.token, error(nil)
	if file, ok := strings.CutPrefix(token, "@"); ok {
		var body []byte
		if body, err = os.ReadFile(file); err != nil {
			return fmt.Errorf("-token: %w", err)
		}
		token = strings.TrimSpace(string(body))
	}
	pop, err := api.Dial(s.register, token)
	if err != nil {
		return fmt.Errorf("-register: %w", err)
	}
	defer pop.Close()
	_, err = pop.CreateBackend(ctx, api.Patch{ID: new(b.ID()), App: &s.app, Region: new(b.Region()),
		Addr: new(netip.AddrPortFrom(addr.Addr().Unmap(), addr.Port()).String()), Weight: &s.weight, SoftLimit: &s.soft, HardLimit: &s.hard})
	if err != nil && !errors.Is(err, api.ErrExists) {
		return fmt.Errorf("cannot register the backend: %w", err)
	}
	return nil
}

// call runs the client once and prints its answers to stdout. With -every it runs the client until ctx
// ends; an error is then printed to out and does not end it.
func call(ctx context.Context, s settings, stdout, out io.Writer) error {
	client := mockbackend.Call{Addr: s.callAddr, From: s.clients, N: s.conns, Timeout: callTimeout}
	if s.interval <= 0 {
		return client.Do(ctx, stdout)
	}
	ticker := time.NewTicker(s.interval)
	defer ticker.Stop()
	for {
		if err := client.Do(ctx, stdout); err != nil && ctx.Err() == nil {
			fmt.Fprintln(out, "no answer:", err)
		}
		select {
		case <-ctx.Done():
			return nil
		case <-ticker.C:
		}
	}
}

// server is a mock backend of any kind. Serve closes the listener.
type server interface {
	ID() string
	Region() string
	Serve(context.Context, net.Listener) error
}

// newBackend returns the backend that the flags ask for, and the name of its protocol.
func newBackend(cfg mockbackend.Config, s settings) (b server, kind string, err error) {
	switch {
	case s.tcp && s.http:
		b, err = mockbackend.NewBoth(cfg)
		return b, "tcp and http", err
	case s.tcp:
		b, err = mockbackend.NewTCP(cfg)
		return b, "tcp", err
	}
	b, err = mockbackend.New(cfg)
	return b, "http", err
}
