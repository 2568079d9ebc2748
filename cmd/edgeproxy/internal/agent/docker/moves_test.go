package docker

import (
	"fmt"
	"net"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"strings"
	"testing"

	"github.com/edgeproxy/edgeproxy/api"
	"github.com/edgeproxy/edgeproxy/internal/testkit"
	"github.com/edgeproxy/edgeproxy/internal/testkit/needs"
)

func TestRemovesOnlyWhatItsEarlierRunLeft(t *testing.T) {
	t.Parallel()
	m := newMachine(t, func(m *machine) {
		here := "127.0.0.1:" + m.port
		for id, b := range map[string]api.Registration{
			"aaaaaa": {Addr: &here, Local: true, Failing: "unconfirmed"},
			"bbbbbb": {Addr: new("172.17.0.3:80"), Local: true}, // is gone
			"cccccc": {Addr: new("172.17.0.4:80"), Local: true}, // has another address, and does not answer yet
			"dddddd": {Addr: new("172.17.0.5:80"), Local: true}, // is a one-off container
			"eeeeee": {Addr: new("172.17.0.6:80"), Local: true}, // belongs to an agent with another --label
			"ffffff": {Addr: new("203.0.113.9:80")},             // is on another machine with this name
			"8080":   {Addr: new("172.17.0.7:80"), Local: true}, // is no container
		} {
			m.backends["host-web-"+id] = b
		}
		for _, d := range []details{m.container("aaaaaa"), m.container("cccccc", "port", "1"), m.container("dddddd"), m.container("eeeeee")} {
			m.containers[d.ID] = d
		}
		m.containers["dddddd"].Config.Labels[oneOffLabel] = "True"
		delete(m.containers["eeeeee"].Config.Labels, appLabel)
	})
	m.expect("8080: up", "aaaaaa: up", "eeeeee: up", "ffffff: up")
}

func TestConfirmsBackendsAfterThePOPHasStarted(t *testing.T) {
	t.Parallel()
	m := newMachine(t)
	m.send(m.container("a"), "start", "")
	m.expect("a: up")
	m.locked(func() {
		m.backends["host-web-a"] = api.Registration{Addr: new("127.0.0.1:" + m.port), Local: true, Failing: "unconfirmed"}
	})
	m.await("a heartbeat", func() bool { return m.backends["host-web-a"].Failing == "" })
}

func TestFollowsTheOwnerOfItsNetwork(t *testing.T) {
	m := newMachine(t)
	vpn, a := m.container("vpn"), m.container("a")
	delete(vpn.Config.Labels, appLabel)
	a.HostConfig.NetworkMode, a.NetworkSettings.Networks = "container:vpn", nil
	m.send(vpn, "start", "")
	m.send(a, "start", "")
	m.expect("a: up")
	m.send(vpn, "die", "") // its address is free now
	m.expect()
}

func TestNetworksThatComeLater(t *testing.T) {
	m := newMachine(t)
	alone, connected, twice := m.container("a"), m.container("a"), m.container("a")
	alone.NetworkSettings.Networks = nil
	twice.NetworkSettings.Networks["another"] = twice.NetworkSettings.Networks["bridge"]
	m.send(alone, "start", "")
	m.expectLog("the container has no address")
	m.send(connected, "connect", "")
	m.expect("a: up")
	twice.State.Status = "paused" // shows that the event has been handled
	m.send(twice, "connect", "")
	m.expect("a: its container is paused")
	m.locked(func() {
		if strings.Contains(m.log.String(), "unregistered") {
			t.Error("a second network has interrupted the registration")
		}
	})
	m.send(alone, "disconnect", "")
	m.expect()
}

func TestCheckFollowsTheService(t *testing.T) {
	needs.Slow(t)
	t.Parallel()
	app := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Host != "shop.example" || r.Header.Get("X-Forwarded-Proto") != "https" {
			w.WriteHeader(http.StatusBadRequest)
		}
	}))
	defer app.Close()
	m, port := newMachine(t), app.URL[strings.LastIndex(app.URL, ":")+1:]
	m.send(m.container("a", "port", port, "check", "http"), "start", "")
	m.expect("a: the health check fails: status 400")
	m.locked(func() { m.settings = api.CheckSettings{Host: "shop.example", HTTPS: true} })
	m.expect("a: up")
}

func TestAppOnlyOnLoopbackOfTheHost(t *testing.T) {
	t.Parallel()
	m := newMachine(t, func(m *machine) { m.refused = "127.0.0.1:" + m.port })
	a := m.container("a")
	a.NetworkSettings = parseDetails(t, `{"NetworkSettings":{"Networks":{"host":{}}}}`).NetworkSettings
	m.send(a, "start", "")
	m.expectProblem("allow_backends")
}

// TestWaitsForTheAppBehindARefusedPort: Docker answers at a published port while the app still starts.
func TestWaitsForTheAppBehindARefusedPort(t *testing.T) {
	published, addr := listen(t), testkit.FreeAddress(t)
	m := newMachine(t, func(m *machine) { m.refused = "127.0.0.1:" + published })
	host, port, _ := net.SplitHostPort(addr)
	a := m.container("a", "port", port)
	a.NetworkSettings = parseDetails(t, `{"NetworkSettings":{"Networks":{"bridge":{"IPAddress":"`+host+`"}}}}`).NetworkSettings
	a.NetworkSettings.Ports = map[string][]struct{ HostIP, HostPort string }{port + "/tcp": {{"0.0.0.0", published}}}
	m.send(a, "start", "")
	m.await("a refusal", func() bool { return m.refusals > 0 })
	m.send(m.container("b"), "start", "") // takes longer than the next probe of a
	m.expect("b: up")
	ln, err := net.Listen("tcp", addr)
	if err != nil {
		t.Fatal(err)
	}
	defer ln.Close()
	m.expect("a: up", "b: up")
}

func TestWrongTokenIsNamedWhileAnotherAddressIsSilent(t *testing.T) {
	t.Parallel()
	m := newMachine(t, func(m *machine) { m.wrongToken = true })
	a := m.container("a", "port", "1")
	a.NetworkSettings.Ports = map[string][]struct{ HostIP, HostPort string }{"1/tcp": {{"0.0.0.0", m.port}}}
	m.send(a, "start", "")
	m.expectProblem("EDGEPROXY_API_TOKEN")
}

func TestHostIPs(t *testing.T) {
	bridge := network{Driver: "bridge"}
	bridge.IPAM.Config = []struct{ Gateway string }{{"172.18.0.1"}, {"172.19.0.1"}, {""}}
	for own, want := range map[string]string{
		"2001:db8::1/64 10.0.0.1/24 172.18.0.1/16": "[10.0.0.1 172.18.0.1 2001:db8::1 127.0.0.1]",
		"172.19.0.5/16": "[172.19.0.5 172.19.0.1 127.0.0.1]", // the agent is in a container
	} {
		var networks []netip.Prefix
		for text := range strings.FieldsSeq(own) {
			networks = append(networks, netip.MustParsePrefix(text))
		}
		if got := fmt.Sprint(hostIPs(networks, []network{bridge})); got != want {
			t.Errorf("with %s: got %s, want %s", own, got, want)
		}
	}
}
