package harness

import (
	"bufio"
	"context"
	"fmt"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"sync"
	"syscall"
	"testing"
)

// Sleeper is a web server that an agent's commands start and stop. It responds with its ID.
type Sleeper struct {
	ID, Addr string
	Loading  sync.Mutex // a start waits while the test holds it

	// Set these before the first start.
	Handler       http.Handler // replaces the response with the ID
	OnStopCommand func()       // is called for each stop command, while the server still runs

	commands string // the path of the pipe to which the commands write

	mu     sync.Mutex
	server *http.Server // nil while it is stopped
	starts int
}

// NewSleeper returns a stopped server with a free port at an IP address.
func NewSleeper(t testing.TB, id, host string) *Sleeper {
	t.Helper()
	_, port, _ := net.SplitHostPort(FreeAddress(t)) // the address is valid
	s := &Sleeper{ID: id, Addr: net.JoinHostPort(host, port), commands: filepath.Join(t.TempDir(), "commands")}
	s.OnStopCommand = func() {}
	s.Handler = http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Cache-Control", "s-maxage=1, stale-if-error=3600")
		fmt.Fprint(w, id)
	})
	if err := syscall.Mkfifo(s.commands, 0o600); err != nil {
		t.Fatal(err)
	}
	pipe, err := os.OpenFile(s.commands, os.O_RDWR, 0) // as a writer too, so that it never ends
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		pipe.Close()
		s.Stop()
	})
	go func() {
		for lines := bufio.NewScanner(pipe); lines.Scan(); {
			if lines.Text() == "stop" {
				s.OnStopCommand()
				s.Stop()
			} else if err := s.Start(); err != nil {
				t.Error(err)
			}
		}
	}()
	return s
}

// StartCommand returns the shell command that starts the server.
func (s *Sleeper) StartCommand() string { return "echo start >" + s.commands }

// StopCommand returns the one that stops it.
func (s *Sleeper) StopCommand() string { return "echo stop >" + s.commands }

// RunAgent runs the server's agent on the machine of a POP. The server sleeps after a second.
func (s *Sleeper) RunAgent(t testing.TB, p *POP, app string, more ...string) *Agent {
	t.Helper()
	args := []string{"agent", "--id", s.ID, "--app", app, "--addr", s.Addr, "--pop", p.APIAddr(), "--check", "tcp interval=200ms timeout=5s rise=1 fall=1",
		"--start", s.StartCommand(), "--stop", s.StopCommand(), "--sleep-after", "1s"}
	cmd := p.commandOf(Binary, append(args, more...)...)
	cmd.Env = append(agentEnv(), "EDGEPROXY_API_TOKEN="+p.RunToken())
	return launchAgent(t, cmd, s.ID)
}

// Start starts the server without a command, unless it runs.
func (s *Sleeper) Start() error {
	s.Loading.Lock()
	defer s.Loading.Unlock()
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.server != nil {
		return nil
	}
	ln, err := net.Listen("tcp", s.Addr)
	if err != nil {
		return err
	}
	s.server = &http.Server{Handler: s.Handler, ConnContext: func(ctx context.Context, c net.Conn) context.Context {
		return context.WithValue(ctx, connKey{}, c)
	}}
	s.starts++
	go s.server.Serve(ln)
	return nil
}

type connKey struct{}

// ConnOf returns the connection of a request to a Sleeper.
func ConnOf(r *http.Request) *net.TCPConn { return r.Context().Value(connKey{}).(*net.TCPConn) }

// Stop closes the server and its connections without a command, as a crash does.
func (s *Sleeper) Stop() {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.server != nil {
		s.server.Close()
		s.server = nil
	}
}

// Starts returns how often the server has started.
func (s *Sleeper) Starts() int {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.starts
}

// CheckStopped returns an error if the server runs.
func (s *Sleeper) CheckStopped() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.server != nil {
		return fmt.Errorf("%s still runs", s.ID)
	}
	return nil
}
