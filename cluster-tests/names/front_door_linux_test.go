package names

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
	"github.com/edgeproxy/edgeproxy/internal/testkit/needs"
	"github.com/miekg/dns"
)

// publicTTL is the time for which resolvers cache an answer from a public zone.
const publicTTL = 30 * time.Second

// cachedFor is publicTTL with a margin for an answer that a resolver reads late.
const cachedFor = publicTTL + 6*time.Second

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
	resolver      string
	lookupTimeout time.Duration
	networks      map[string]netip.Prefix

	mu      sync.Mutex
	results []clientResult
}

// newPublicClients returns when the resolver has an answer for each country.
func newPublicClients(t *testing.T, resolver string, countries ...string) *publicClients {
	t.Helper()
	a := &publicClients{resolver: resolver, lookupTimeout: harness.TimeLimit(t, 10*time.Second), networks: map[string]netip.Prefix{}}
	for _, country := range countries {
		network, err := harness.ClientNetwork(country)
		if err != nil {
			t.Fatal(err)
		}
		a.networks[country] = network.Masked()
		harness.Eventually(t, harness.WaitTimeout, func() error { _, err := a.lookUp("web", country); return err })
	}
	return a
}

// start starts 20 new clients per second until the test ends.
func (a *publicClients) start(t *testing.T) {
	countries := slices.Sorted(maps.Keys(a.networks))
	var clients sync.WaitGroup
	clients.Go(func() {
		for i, pace := 0, time.Tick(50*time.Millisecond); t.Context().Err() == nil; i++ {
			<-pace
			clients.Go(func() { a.runClient(countries[i%len(countries)]) })
		}
	})
	t.Cleanup(clients.Wait)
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
	answer, _, err := (&dns.Client{Timeout: a.lookupTimeout}).Exchange(q, a.resolver)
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
	c, err := net.DialTimeout("tcp", addr, 10*time.Second)
	if err != nil {
		return err
	}
	defer c.Close()
	if err := c.SetDeadline(time.Now().Add(harness.ConvergeTimeout)); err != nil {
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

// frontDoor is a mesh in sa, us and eu. Its clients find the POPs by a public name, through a resolver that caches
// answers for their full TTL.
type frontDoor struct {
	*harness.Mesh
	net     *harness.Network
	addrs   []string // of the POPs
	clients *publicClients
}

// startFrontDoor starts the POPs and their backends.
func startFrontDoor(t *testing.T) *frontDoor {
	d := &frontDoor{}
	d.Mesh, d.net = harness.PlanNetMesh(t, 3, "EDGEPROXY_PUBLIC_ZONE=edge.example.com")
	for i, p := range d.POPs {
		d.addrs = append(d.addrs, d.net.Addr(i))
		p.SetEnv("EDGEPROXY_PUBLIC_ADDR", d.addrs[i])
		p.SetEnv("EDGEPROXY_DNS_ADDR", d.addrs[i]+":53")
	}
	d.Start(t)
	for _, id := range []string{"a", "b"} {
		d.POPs[0].SQL(t, harness.InsertSQL(harness.BackendRow(id, "sa", harness.StartBackendOn(t, id, "sa", d.net.HostAddr())).WithApp("web")))
	}
	d.waitForNearest(t)
	return d
}

// startClients starts the resolver and its clients.
func (d *frontDoor) startClients(t *testing.T) {
	d.clients = newPublicClients(t, harness.StartResolver(t, "unbound", unboundConfig, strings.Join(d.addrs, "\n\tstub-addr: ")), "BR", "US", "DE")
	d.clients.start(t)
}

// waitForNearest waits until all POPs send each country to the POP of its region.
func (d *frontDoor) waitForNearest(t *testing.T) {
	t.Helper()
	for i, country := range []string{"BR", "US", "DE"} {
		waitForAnswer(t, country, d.addrs[i], d.POPs...)
	}
}

func waitForAnswer(t *testing.T, country, addr string, pops ...*harness.POP) {
	t.Helper()
	for _, p := range pops {
		harness.Eventually(t, harness.WaitTimeout, func() error { return p.CheckDNSAnswer(country, addr) })
	}
}

// TestFrontDoorWithoutBackends: if no POP can serve, clients are still sent to the nearest one.
func TestFrontDoorWithoutBackends(t *testing.T) {
	needs.Declare(t, needs.Root)
	d := startFrontDoor(t)
	for _, id := range []string{"a", "b"} {
		d.POPs[2].MustRun(t, "backend", "disable", id)
		harness.WaitForStateOnAll(t, harness.WaitTimeout, d.POPs, id, "unhealthy")
	}
	for _, p := range d.POPs {
		if err := p.CheckDNSAnswer("DE", d.addrs[2]); err != nil {
			t.Error(err)
		}
	}
	d.POPs[2].MustRun(t, "backend", "enable", "a")
	d.waitForNearest(t)
}

// TestFrontDoorInMaintenance: all clients are served while a POP is in maintenance. After the TTL none is sent there.
func TestFrontDoorInMaintenance(t *testing.T) {
	needs.Declare(t, needs.Stopwatch, needs.Root, needs.Debian("unbound"))
	d := startFrontDoor(t)
	d.startClients(t)
	began := time.Now()
	d.POPs[0].MustRun(t, "pop", "drain", d.POPs[1].Node)
	waitForAnswer(t, "US", d.addrs[2], d.POPs...)
	t.Logf("out of all answers after %s", time.Since(began).Round(time.Millisecond))
	limit := min(time.Since(began)+cachedFor, harness.TimeLimit(t, publicTTL+2*time.Second))
	for time.Since(began) < limit+8*time.Second {
		if err := checkGreeting(d.addrs[1] + ":8080"); err != nil { // a client may have its address from before
			t.Errorf("in maintenance: %v", err)
		}
		<-time.After(250 * time.Millisecond)
	}
	d.clients.checkAllServed(t, "in maintenance", began)
	for _, x := range d.clients.resultsSince(began.Add(limit)) {
		if x.pop == d.addrs[1] {
			t.Fatalf("%s after the POP was taken out of service, a client from %s was sent there", x.at.Sub(began), x.country)
		}
	}
}

// TestFrontDoorInRestarts: all clients are served while the POPs restart, one after the other.
func TestFrontDoorInRestarts(t *testing.T) {
	needs.Declare(t, needs.Root, needs.Debian("unbound"))
	d := startFrontDoor(t)
	d.startClients(t)
	began := time.Now()
	for _, p := range d.POPs {
		p.Signal(t, syscall.SIGTERM)
		if code := p.Wait(t, 2*time.Minute); code != 0 {
			t.Errorf("%s ended with %d", p.Node, code)
		}
		p.Start(t)
		for _, other := range d.POPs {
			harness.Eventually(t, harness.WaitTimeout, func() error { return other.CheckPOPState(p, "ready") })
		}
	}
	d.waitForNearest(t)
	d.clients.checkAllServed(t, "while the POPs restarted", began)
}

// TestFrontDoorCutOff: a POP that loses both other POPs at once still names the nearest one in its answers, and itself.
func TestFrontDoorCutOff(t *testing.T) {
	needs.Declare(t, needs.Root)
	d := startFrontDoor(t)
	const peers = "{ 7946, 7947 }"
	d.net.Nft(t, 0, "table inet cut {\n chain in {\n type filter hook input priority 0\n meta l4proto { tcp, udp } th dport "+peers+" drop\n meta l4proto { tcp, udp } th sport "+peers+" drop\n }\n}\n")
	<-time.After(20 * time.Second) // twice the time after which a POP counts as silent
	if err := d.POPs[0].CheckDNSAnswer("DE", d.addrs[0], d.addrs[2]); err != nil {
		t.Error(err)
	}
	d.net.Heal(t)
}

// TestFrontDoorWithDeadPOP drops all packets to one POP's machine, as if it had lost power. The POP disappears from
// answers, and names still resolve. Some of its clients fail, for 45 s at most.
func TestFrontDoorWithDeadPOP(t *testing.T) {
	needs.Declare(t, needs.Landing, needs.Stopwatch, needs.Root, needs.Debian("unbound", "bind9"))
	d := startFrontDoor(t)
	byBIND := newPublicClients(t, harness.StartResolver(t, "named", harness.NamedConfig, "type static-stub; server-addresses { "+strings.Join(d.addrs, "; ")), "DE")
	d.startClients(t)
	began := time.Now()
	d.net.Nft(t, 1, "table inet cut {\n chain in {\n type filter hook input priority 0\n policy drop\n }\n}\n")
	waitForAnswer(t, "US", d.addrs[2], d.POPs[0], d.POPs[2])
	if took := time.Since(began); took > harness.TimeLimit(t, 13*time.Second) {
		t.Errorf("the dead POP was in answers for %s, want 12 s at most", took)
	}
	limit := min(time.Since(began)+cachedFor, harness.TimeLimit(t, 45*time.Second))
	for i := range 300 { // although one of three name servers does not answer
		for _, a := range []*publicClients{d.clients, byBIND} {
			if _, err := a.lookUp(fmt.Sprintf("new-%d", i), "DE"); err == nil || !strings.HasPrefix(err.Error(), "NXDOMAIN") {
				t.Errorf("a name that is not cached, by %s: %v", a.resolver, err)
			}
		}
	}
	<-time.After(time.Until(began.Add(limit + 20*time.Second))) // a client takes 10 s to fail
	last, failed := time.Duration(0), 0
	for _, x := range d.clients.resultsSince(began) {
		if x.country == "US" && x.err != nil {
			failed, last = failed+1, max(last, x.at.Sub(began))
		}
	}
	t.Logf("%d clients nearest to the dead POP failed, the last one after %s", failed, last.Round(100*time.Millisecond))
	if last > limit || failed == 0 {
		t.Errorf("want some to fail, and none after %s", limit)
	}
	d.net.Heal(t)
	d.waitForNearest(t)
}
