package process

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"os/exec"
	"syscall"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/cluster-tests/internal/harness"
	"github.com/edgeproxy/edgeproxy/internal/testkit/needs"
)

// TestProtection: rules for which clients may connect, how often and how many at
// once can be set, and changed while the POP runs. A refused client gets a reset.
func TestProtection(t *testing.T) {
	needs.Declare(t, needs.Time)
	p := harness.NewPOP(t, append(harness.TrustProxyHeaders, harness.NoAffinity, "EDGEPROXY_REGION=us")...)
	config := p.Dir + "/edgeproxy.yaml"
	set := func(text string) { harness.Overwrite(t, config, []byte(text)) }
	set("deny_clients: [203.0.113.0/24, \"2001:db8::/32\"]\n")
	p.Args = []string{"serve", "--config", config}
	p.Seed(t, harness.StartBackends(t, "us")...)
	p.Start(t)
	counted := 0.0
	refused := func(from, why string) {
		t.Helper()
		v, err := p.DialBackend(from)
		if err == nil {
			v.Close()
		}
		if !errors.Is(err, syscall.ECONNRESET) {
			t.Fatalf("%s: %v, want a reset", from, err)
		}
		counted++
		p.WaitForEnded(t, why, counted)
	}
	refused("203.0.113.9", "denied")
	refused("2001:db8::9", "denied")
	p.ConnectToBackend(t, "203.0.114.9").CheckAlive(t)

	set("client_max_connections: 2\n")
	p.Reload(t, "configuration reloaded")
	counted = 0
	p.ConnectToBackend(t, "203.0.113.9").CheckAlive(t)
	one := p.ConnectToBackend(t, "203.0.113.9")
	refused("203.0.113.9", "too_many_connections")
	p.ConnectToBackend(t, "203.0.113.10").CheckAlive(t)
	one.Close()
	harness.Eventually(t, harness.WaitTimeout, func() error { return p.CheckBackend("203.0.113.9", "us-1") })

	set("client_max_rate: 0.001\nclient_prefix: 24,48\n")
	p.Reload(t, "configuration reloaded")
	counted = 0
	p.ConnectToBackend(t, "198.51.100.1").CheckAlive(t)
	refused("198.51.100.2", "too_many_new_connections") // of the same /24
	p.ConnectToBackend(t, "2001:db8::1").CheckAlive(t)
	refused("2001:db8:0:1::1", "too_many_new_connections")
}

// limitDescriptors sets the number of file descriptors that a POP may have.
func limitDescriptors(p *harness.POP, limit int) {
	p.Wrap = func(cmd *exec.Cmd) {
		cmd.Args = append([]string{"sh", "-c", fmt.Sprintf(`ulimit -n %d && exec "$0" "$@"`, limit)}, cmd.Args...)
		cmd.Path = "/bin/sh"
	}
}

// TestDownloadsLeaveTheReservedDescriptors: a download from a directory takes two descriptors, and both count.
func TestDownloadsLeaveTheReservedDescriptors(t *testing.T) {
	needs.Declare(t, needs.Time)
	dir, addr := t.TempDir(), harness.FreeAddress(t)
	harness.Overwrite(t, dir+"/large", nil)
	harness.Truncate(t, dir+"/large", 1<<30)
	p := harness.NewPOP(t, "EDGEPROXY_FILE_ROOTS="+dir)
	limitDescriptors(p, 240) // 180 are for clients
	p.Start(t)
	p.MustRun(t, "service", "add", "web", "--http", "--mode", "tcp", "--listen", addr)
	p.MustRun(t, "backend", "add", "files", "--app", "web", "--files", dir, "--addr", harness.FreeAddress(t))
	ctx, endDownloads := context.WithCancel(t.Context())
	defer endDownloads()
	download := func(ctx context.Context, patience time.Duration) error {
		ctx, cancel := context.WithCancel(ctx)
		defer time.AfterFunc(patience, cancel).Stop()
		request, _ := http.NewRequestWithContext(ctx, "GET", "http://"+addr+"/large", nil)
		answer, err := (&http.Transport{DisableKeepAlives: true}).RoundTrip(request)
		if err == nil && answer.StatusCode != http.StatusOK {
			return errors.New(answer.Status)
		}
		return err
	}
	harness.Eventually(t, harness.WaitTimeout, func() error { return download(ctx, harness.WaitTimeout) })
	before, downloads := p.Descriptors(t)-2, 1
	for ; downloads < 86; downloads++ {
		if err := download(ctx, harness.WaitTimeout); err != nil {
			t.Fatalf("after %d downloads of 90: %v", downloads, err)
		}
	}
	for download(ctx, 2*time.Second) == nil { // at the limit, the POP does not accept
		downloads++
	}
	if taken := p.Descriptors(t) - before; taken > 185 {
		t.Errorf("%d downloads have taken %d descriptors, want 90 and 180", downloads, taken)
	}
	endDownloads()
	harness.Eventually(t, harness.WaitTimeout, func() error { return download(t.Context(), harness.WaitTimeout) })
}

// TestDescriptorsUsedUp: clients use all file descriptors that they may have. Open
// connections go on, the API answers, and a waiting client is served once there is room.
func TestDescriptorsUsedUp(t *testing.T) {
	needs.Declare(t, needs.Time)
	p := harness.NewPOP(t, harness.NoAffinity)
	limitDescriptors(p, 200) // a quarter is reserved and a connection takes two: 75 connections
	p.Seed(t, harness.StartBackends(t, "sa")...)
	p.Start(t)
	served, err := p.OpenMany(75)
	defer harness.CloseAll(served)
	if err != nil {
		t.Fatal(err)
	}
	waiting := p.Connect(t, []byte("ping\n"))
	harness.Eventually(t, harness.WaitTimeout, func() error {
		if n := p.Metric(t, "edgeproxy_accept_pauses_total"); n < 2 {
			return fmt.Errorf("accepting paused %v times", n)
		}
		return nil
	})
	for i := range 50 { // each on a connection of its own
		client := &http.Client{Transport: &http.Transport{DisableKeepAlives: true}}
		if _, err := p.RequestBy(client, "GET", "/api/v1/status", ""); err != nil {
			t.Fatalf("request %d to the API while clients have all descriptors: %v", i, err)
		}
	}
	for _, v := range served {
		if err := v.Echo("still there?"); err != nil {
			t.Fatal(err)
		}
	}
	served[0].Close()
	if n, err := waiting.Read(make([]byte, 100)); err != nil {
		t.Errorf("who waited read %d bytes, %v; want to be served", n, err)
	}
}
