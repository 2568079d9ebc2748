package clustertests

import (
	"bufio"
	"fmt"
	"maps"
	"math/rand/v2"
	"net"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/cluster-tests/internal/harness"
	"github.com/miekg/dns"
)

// publicTTL is the time for which resolvers cache an answer from a public zone.
const publicTTL = 30 * time.Second

// clientResult is the result of a client that looked up the public name and connected to an address of the
// answer.
type clientResult struct {
	at      time.Time
	country string
	pop     string // the address of the POP, "" if the lookup failed
	err     error
}

// publicClients runs clients from several countries and records the result of each.
type publicClients struct {
	resolver string
	networks map[string]netip.Prefix

	mu      sync.Mutex
	results []clientResult
}

func newPublicClients(t *testing.T, resolver string, countries ...string) *publicClients {
	t.Helper()
	a := &publicClients{resolver: resolver, networks: map[string]netip.Prefix{}}
	for _, country := range countries {
		network, err := harness.ClientNetwork(country)
		if err != nil {
			t.Fatal(err)
		}
		a.networks[country] = network.Masked()
	}
	return a
}

// start starts 100 new clients per second until the test ends.
func (a *publicClients) start(t *testing.T) {
	countries := slices.Sorted(maps.Keys(a.networks))
	stop, clients := make(chan struct{}), sync.WaitGroup{}
	clients.Go(func() {
		every := time.NewTicker(10 * time.Millisecond)
		defer every.Stop()
		for i := 0; ; i++ {
			select {
			case <-stop:
				return
			case <-every.C:
			}
			clients.Go(func() { a.runClient(countries[i%len(countries)]) })
		}
	})
	t.Cleanup(func() {
		close(stop)
		clients.Wait()
	})
}

func (a *publicClients) runClient(country string) {
	x := clientResult{at: time.Now(), country: country}
	if x.pop, x.err = a.lookUp("web", country); x.err == nil {
		x.err = checkGreeting(x.pop + ":8080")
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	a.results = append(a.results, x)
}

// lookUp asks the resolver for a name in the public zone, for a client in this country. It returns a
// random address of the answer, because programs may use any of them.
func (a *publicClients) lookUp(name, country string) (string, error) {
	q := new(dns.Msg).SetQuestion(name+".edge.example.com.", dns.TypeA)
	q.SetEdns0(1232, false)
	network := a.networks[country]
	q.IsEdns0().Option = []dns.EDNS0{&dns.EDNS0_SUBNET{Code: dns.EDNS0SUBNET, Family: 1, SourceNetmask: uint8(network.Bits()), Address: net.IP(network.Addr().AsSlice())}}
	answer, _, err := (&dns.Client{Timeout: 10 * time.Second}).Exchange(q, a.resolver)
	if err != nil {
		return "", err
	}
	if len(answer.Answer) == 0 {
		return "", fmt.Errorf("%s for %s", dns.RcodeToString[answer.Rcode], q.Question[0].Name)
	}
	return answer.Answer[rand.IntN(len(answer.Answer))].(*dns.A).A.String(), nil
}

// checkGreeting returns nil if a client that connects to addr gets a backend's greeting.
func checkGreeting(addr string) error {
	c, err := net.DialTimeout("tcp", addr, 2*time.Second)
	if err != nil {
		return err
	}
	defer c.Close()
	if err := c.SetDeadline(time.Now().Add(5 * time.Second)); err != nil {
		return err
	}
	line, err := bufio.NewReader(c).ReadString('\n')
	if err != nil || !harness.GreetingPattern.MatchString(line) {
		return fmt.Errorf("%s greets with %q, %v", addr, line, err)
	}
	return nil
}

// resultsSince returns the arrivals from begin on.
func (a *publicClients) resultsSince(begin time.Time) []clientResult {
	a.mu.Lock()
	defer a.mu.Unlock()
	return slices.DeleteFunc(slices.Clone(a.results), func(x clientResult) bool { return x.at.Before(begin) })
}

// checkAllServed fails the test if a client that arrived since begin was not served, or if none
// arrived.
func (a *publicClients) checkAllServed(t *testing.T, during string, begin time.Time) {
	t.Helper()
	all := a.resultsSince(begin)
	failed := 0
	for _, x := range all {
		if x.err != nil {
			if failed++; failed <= 5 {
				t.Errorf("%s, after %s: a client from %s: %v", during, x.at.Sub(begin).Round(time.Millisecond), x.country, x.err)
			}
		}
	}
	t.Logf("%s: %d of %d clients failed in %s", during, failed, len(all), time.Since(begin).Round(time.Second))
	if len(all) == 0 {
		t.Errorf("%s: no clients", during)
	}
}

// TestFrontDoor: clients find the POPs by a public name, through a resolver that caches answers for
// their full TTL. All are served while POPs are in maintenance and while they restart. When a POP
// dies, some of its clients fail, for 45 s at most.
func TestFrontDoor(t *testing.T) {
	harness.SkipUnlessEnabled(t, "netns")
	harness.SkipUnlessEnabled(t, "servers")
	t.Parallel()
	m, net := harness.PlanNetMesh(t, 3, "EDGEPROXY_PUBLIC_ZONE=edge.example.com")
	var servers []string
	for i, p := range m.POPs {
		p.SetEnv("EDGEPROXY_PUBLIC_ADDR", net.Addr(i))
		p.SetEnv("EDGEPROXY_DNS_ADDR", net.Addr(i)+":53")
		servers = append(servers, net.Addr(i))
	}
	m.Start(t)
	sa, us, eu := m.POPs[0], m.POPs[1], m.POPs[2]
	for _, id := range []string{"a", "b"} {
		if err := sa.Write(harness.InsertSQL(harness.BackendRow(id, "sa", harness.StartBackendOn(t, id, "sa", net.HostAddr())).WithApp("web"))); err != nil {
			t.Fatal(err)
		}
	}
	resolver := startResolver(t, "unbound", unboundConfig, strings.Join(servers, "\n\tstub-addr: "))
	another := newPublicClients(t, startResolver(t, "named", namedConfig, "type static-stub; server-addresses { "+strings.Join(servers, "; ")), "DE")
	clients := newPublicClients(t, resolver, "BR", "US", "DE")
	settled := func() {
		t.Helper()
		for i, country := range []string{"BR", "US", "DE"} {
			for _, p := range m.POPs {
				harness.Eventually(t, 2*harness.ConvergeTimeout, func() error { return p.CheckDNSAnswer(country, net.Addr(i)) })
			}
		}
	}
	settled()
	for _, verb := range []string{"disable", "enable"} {
		for _, id := range []string{"a", "b"} {
			if err := eu.RunCommand("backend", verb, id); err != nil {
				t.Fatal(err)
			}
		}
		if verb == "disable" {
			for _, p := range m.POPs {
				harness.Eventually(t, harness.ConvergeTimeout, func() error { return p.CheckState("a", "unhealthy") })
				if err := p.CheckDNSAnswer("DE", net.Addr(2)); err != nil {
					t.Errorf("without a backend: %v", err)
				}
			}
		}
	}
	settled()

	clients.start(t)

	began := time.Now()
	if err := sa.RunCommand("pop", "drain", us.Node); err != nil {
		t.Fatal(err)
	}
	for _, p := range m.POPs {
		harness.Eventually(t, harness.ConvergeTimeout, func() error { return p.CheckDNSAnswer("US", net.Addr(2)) })
	}
	t.Logf("out of all answers after %s", time.Since(began).Round(time.Millisecond))
	for time.Since(began) < publicTTL+10*time.Second {
		if err := checkGreeting(net.Addr(1) + ":8080"); err != nil { // a client may have its address from before
			t.Errorf("in maintenance: %v", err)
		}
		<-time.After(100 * time.Millisecond)
	}
	clients.checkAllServed(t, "in maintenance", began)
	for _, x := range clients.resultsSince(began.Add(publicTTL + 2*time.Second)) {
		if x.pop == net.Addr(1) {
			t.Fatalf("%s after the POP was taken out of service, a client from %s was sent there", x.at.Sub(began), x.country)
		}
	}
	if err := sa.RunCommand("pop", "enable", us.Node); err != nil {
		t.Fatal(err)
	}

	began = time.Now()
	for _, p := range m.POPs {
		p.Signal(t, syscall.SIGTERM)
		if code := p.Wait(t, 2*time.Minute); code != 0 {
			t.Errorf("%s ended with %d", p.Node, code)
		}
		p.Start(t)
		for _, other := range m.POPs {
			harness.Eventually(t, harness.ConvergeTimeout, func() error { return other.CheckPOPState(p, "ready") })
		}
	}
	clients.checkAllServed(t, "while all POPs restarted, one after the other", began)

	settled()
	<-time.After(publicTTL) // until the resolver has the new answers, too
	testDeadPOP(t, clients, another, net, sa, eu)

	// A POP that loses both other POPs at once still names the nearest one in its answers, and itself.
	settled() // until the dead POP is back, the mesh is one of two
	const peers = "{ 7946, 7947 }"
	net.Nft(t, 0, "table inet cut {\n chain in {\n type filter hook input priority 0\n meta l4proto { tcp, udp } th dport "+peers+" drop\n meta l4proto { tcp, udp } th sport "+peers+" drop\n }\n}\n")
	<-time.After(20 * time.Second)
	if err := sa.CheckDNSAnswer("DE", net.Addr(0), net.Addr(2)); err != nil {
		t.Errorf("cut off from the mesh: %v", err)
	}
	net.Nft(t, 0, "table inet cut\ndelete table inet cut\n")
}

// testDeadPOP drops all packets to one POP's machine, as if it had lost power. It checks that the POP
// disappears from answers, that names still resolve, and that its clients soon get another POP.
func testDeadPOP(t *testing.T, clients, another *publicClients, net *harness.Network, others ...*harness.POP) {
	t.Helper()
	const dead = 1
	began := time.Now()
	net.Nft(t, dead, "table inet cut {\n chain in {\n type filter hook input priority 0\n policy drop\n }\n}\n")
	for _, p := range others {
		harness.Eventually(t, harness.ConvergeTimeout, func() error { return p.CheckDNSAnswer("US", net.Addr(2)) })
	}
	if took := time.Since(began); took > 13*time.Second {
		t.Errorf("the dead POP was in answers for %s, want 12 s at most", took)
	}
	for i := range 300 { // although one of three name servers does not answer
		for _, a := range []*publicClients{clients, another} {
			if _, err := a.lookUp(fmt.Sprintf("new-%d", i), "DE"); err == nil || !strings.HasPrefix(err.Error(), "NXDOMAIN") {
				t.Errorf("a name that nobody has asked for, by %s: %v", a.resolver, err)
			}
		}
	}
	<-time.After(time.Until(began.Add(60 * time.Second)))
	last, failed, all := time.Duration(0), 0, 0
	for _, x := range clients.resultsSince(began) {
		if x.country != "US" {
			continue
		}
		if all++; x.err != nil {
			failed, last = failed+1, x.at.Sub(began)
		}
	}
	t.Logf("of %d clients nearest to the dead POP %d failed, the last one after %s", all, failed, last.Round(100*time.Millisecond))
	if last > 45*time.Second || failed == 0 {
		t.Errorf("the last client failed after %s, want some to fail and none after 45 s", last)
	}
	net.Heal(t)
}
