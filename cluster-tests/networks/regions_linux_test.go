//go:build slow

package networks

import (
	"fmt"
	"net/http"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/api"
	"github.com/edgeproxy/edgeproxy/cluster-tests/internal/harness"
	"github.com/edgeproxy/edgeproxy/internal/testkit/needs"
)

// privateHost is an address that each region has in its own network.
const privateHost = "10.244.0.7"

// startPrivateApp starts the app that a POP finds at privateHost. It responds with the POP's name.
func startPrivateApp(t *testing.T, p *harness.POP) {
	t.Helper()
	if err := harness.IP("-n", p.Netns, "addr", "add", privateHost+"/32", "dev", "lo"); err != nil {
		t.Fatal(err)
	}
	ln, err := harness.ListenIn(p.Netns, privateHost+":3000")
	if err != nil {
		t.Fatal(err)
	}
	name := p.Setting("EDGEPROXY_NODE_ID")
	server := &http.Server{Handler: http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		fmt.Fprint(w, name)
	})}
	go func() { _ = server.Serve(ln) }()
	t.Cleanup(func() { server.Close() })
}

// TestCarrierOfARegionStops: us reaches an app in eu, 150 ms away, whose address belongs to another app in us. The POP
// that carries the requests stops, and none fails, although they cannot be repeated. Explain and the log name the carrier.
func TestCarrierOfARegionStops(t *testing.T) {
	needs.Declare(t, needs.Root)
	seed := harness.SeedOf(t)
	network := harness.NewNamespaces(t, seed, false)
	m, pops := harness.PlanMesh(t, 0), map[string]*harness.POP{}
	network.Env = []string{"EDGEPROXY_PROXY_PROTOCOL=off", "EDGEPROXY_DRAIN_SECS=30", "EDGEPROXY_CONNECT_TIMEOUT_MS=20000"}
	for _, name := range []string{"eu-1", "eu-2", "us-1"} {
		pops[name] = m.Add(t, "EDGEPROXY_REGION="+name[:2])
		network.Place(pops[name])
		pops[name].SetEnv("EDGEPROXY_NODE_ID", name)
		startPrivateApp(t, pops[name])
	}
	m.Start(t)
	network.SetRoundTrip(0, 2, 150*time.Millisecond)
	network.SetRoundTrip(1, 2, 150*time.Millisecond)
	far := pops["us-1"]
	addr := strings.Replace(far.ListenAddr(), ":8080", ":8000", 1)
	harness.MustRunAt(t, far, "service add myapp --http --mode tcp --access-log --listen %s", addr)
	harness.MustRunAt(t, far, "backend add web --app myapp --addr %s:3000 --pop region:eu", privateHost)
	for _, p := range pops {
		p.WaitFor(t, func() error { _, err := harness.GetJSON[api.Backend](p, "backends/web"); return err })
	}
	harness.WaitForListener(t, addr)

	carrier := func() string { return far.Explain(t, "198.51.100.1").Candidates[0].Through }
	visitor, first := harness.NewVisitor(t, addr, false), ""
	far.WaitFor(t, func() error { first = carrier(); return visitor.Check("http://shop/", "order", "200 OK", first) })
	second := map[string]string{"eu-1": "eu-2", "eu-2": "eu-1"}[first]
	if second == "" {
		t.Fatalf("the carrier is %q", first)
	}
	far.ExpectLog(t, `"via":"`+first+`"`)

	pops[first].Signal(t, syscall.SIGTERM)
	far.WaitFor(t, func() error {
		visitor.Expect(t, "http://shop/", "order", "200 OK", "eu-")
		return far.Log.CheckLine(`"via":"` + second + `"`)
	})
	_ = pops[first].Cmd.Process.Kill() // it has ended, or waits for an idle connection of the pool
	pops[first].Wait(t, harness.WaitTimeout)
	visitor.Expect(t, "http://shop/", "order", "200 OK", second)
	if got := carrier(); got != second {
		t.Errorf("explain names %s, want %s", got, second)
	}
}
