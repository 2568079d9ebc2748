package backends

import (
	"fmt"
	"net"
	"net/http"
	"net/netip"
	"os/exec"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/cluster-tests/internal/harness"
	"github.com/edgeproxy/edgeproxy/internal/testkit"
	"github.com/edgeproxy/edgeproxy/internal/testkit/needs"
	"github.com/miekg/dns"
)

// oneNameDNS is a DNS server that knows only db.example, with a TTL of ten minutes.
type oneNameDNS struct {
	host string
	addr atomic.Value // a string with addresses; "": the server fails; "gone": it has no names
}

func startOneNameDNS(t *testing.T) *oneNameDNS {
	s := &oneNameDNS{host: testkit.NewHost()}
	s.addr.Store("")
	conn, err := net.ListenPacket("udp", s.host+":53")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { conn.Close() })
	go dns.ActivateAndServe(nil, conn, s)
	return s
}

// searched are further records: a name, and the next one of its search list.
var searched = map[string]string{"six.test.": " AAAA ::1", "six.test.example.": " A 127.0.0.9"}

func (s *oneNameDNS) ServeDNS(w dns.ResponseWriter, q *dns.Msg) {
	reply := new(dns.Msg).SetReply(q)
	reply.RecursionAvailable = true
	if addr := s.addr.Load().(string); addr == "" {
		reply.Rcode = dns.RcodeServerFailure
	} else if text := searched[q.Question[0].Name]; text != "" && addr != "gone" {
		if rr, _ := dns.NewRR(q.Question[0].Name + text); rr.Header().Rrtype == q.Question[0].Qtype {
			reply.Answer = append(reply.Answer, rr)
		}
	} else if q.Question[0].Name != "db.example." || addr == "gone" {
		reply.Rcode = dns.RcodeNameError
	} else if q.Question[0].Qtype == dns.TypeA {
		for ip := range strings.FieldsSeq(addr) {
			rr, _ := dns.NewRR("db.example. 600 A " + ip)
			reply.Answer = append(reply.Answer, rr)
		}
	}
	_ = w.WriteMsg(reply)
}

// useFor gives the POP a mount namespace whose /etc/resolv.conf names the server.
func (s *oneNameDNS) useFor(t *testing.T, p *harness.POP) {
	conf := filepath.Join(p.Dir, "resolv.conf")
	harness.Overwrite(t, conf, []byte("nameserver "+s.host+"\nsearch example\n"))
	p.Wrap = func(cmd *exec.Cmd) {
		wrapped := exec.Command("unshare", append([]string{"--mount", "sh", "-c", `mount --bind "$0" /etc/resolv.conf && exec "$@"`, conf}, cmd.Args...)...)
		cmd.Path, cmd.Args = wrapped.Path, wrapped.Args
	}
}

// runWithLookup runs a command for which the POP looks a name up. It undoes and repeats the command if the lookup
// has timed out: the POP then writes the row after 2 s, and reports no result of the lookup.
func runWithLookup(t *testing.T, p *harness.POP, command, undo string) (code int, stdout, stderr string) {
	t.Helper()
	harness.Eventually(t, harness.WaitTimeout, func() error {
		began := time.Now()
		code, stdout, stderr = p.Run(t, strings.Fields(command)...)
		hasResult := code != 0 || strings.Contains(stderr, "no such host")
		if strings.HasPrefix(command, "backend add") { // only a new backend has no old address to keep
			hasResult = hasResult || !strings.Contains(stdout+stderr, "resolved")
		}
		if hasResult || time.Since(began) < 2*time.Second {
			return nil
		}
		p.MustRun(t, strings.Fields(undo)...)
		return fmt.Errorf("%s: the lookup timed out: %s%s", command, stdout, stderr)
	})
	return code, stdout, stderr
}

// TestBackendByHostName: clients follow the name's address. The backend stays through failures of DNS, also
// in a restart and an upgrade, and never becomes the API.
func TestBackendByHostName(t *testing.T) {
	needs.Declare(t, needs.Root)
	server, m := startOneNameDNS(t), harness.PlanMesh(t, 2)
	for _, p := range m.POPs {
		server.useFor(t, p)
	}
	m.Start(t)
	a, b := m.POPs[0], m.POPs[1]
	first := harness.StartBackendOn(t, "first", "sa", testkit.NewHost())
	second := netip.AddrPortFrom(netip.MustParseAddr(testkit.NewHost()), first.Port())
	harness.ServeBackend(t, "second", "sa", listenWhenFree(t, second.String()))
	expectBackend := func(id string, pops ...*harness.POP) {
		t.Helper()
		waitForAll(t, pops, func(p *harness.POP) error { return p.CheckBackend("", id) })
	}

	server.addr.Store(first.Addr().String())
	byName := fmt.Sprint("db:", first.Port())
	code, out, errs := runWithLookup(t, a, "backend add db --region sa --addr "+byName, "backend remove db")
	if code != 0 || !strings.Contains(out, byName+", not checked yet") {
		t.Fatalf("backend add: %d, %s%s", code, out, errs)
	}
	expectBackend("first", a, b)
	open := b.ConnectToBackend(t, "")
	server.addr.Store(second.Addr().String())
	expectBackend("second", a, b)
	harness.ExpectWords(t, b.MustRun(t, "backend", "list"), second.Addr().String())
	open.CheckAlive(t)
	open.Close()

	server.addr.Store("")
	harness.WaitForWarning(t, a, true, b.Node+": cannot resolve db, still using "+second.Addr().String())
	a.Upgrade(t)
	b.Kill(t)
	b.Start(t)
	for _, p := range m.POPs {
		if err := p.CheckBackend("", "second"); err != nil {
			t.Errorf("while DNS fails: %v", err)
		}
	}
	server.addr.Store(second.Addr().String())
	harness.WaitForWarning(t, a, false, "resolve")

	const setAddr = "backend set db --addr "
	if _, _, errs := runWithLookup(t, a, setAddr+"typo.example:1", setAddr+byName); !strings.Contains(errs, "no such host") {
		t.Errorf("backend set with a wrong name warns: %s", errs)
	}
	harness.WaitForWarning(t, b, true, "cannot resolve typo.example, so its backends get no clients")
	b.WaitFor(t, func() error { return b.CheckState("db", "unresolved") }) // the warning may be that of the other POP
	if _, out, errs := b.Run(t, "backend", "list"); errs != "" || !harness.ContainsAll(out, []string{"typo.example:1", "unresolved", "check the spelling"}) {
		t.Errorf("backend list with a wrong name: %s%s", out, errs)
	}
	if st := b.Status(t); len(st.Problems) > 0 || strings.Contains(fmt.Sprint(st.Warnings), "invalid") {
		t.Errorf("a wrong name counts as an invalid row: %v %v", st.Problems, st.Warnings)
	}

	apiAddr := netip.MustParseAddrPort(a.API)
	server.addr.Store(apiAddr.Addr().String())
	code, _, errs = runWithLookup(t, a, fmt.Sprint(setAddr, "db:", apiAddr.Port()), setAddr+"typo.example:1")
	if code == 0 || !strings.Contains(errs, "administrators") {
		t.Errorf("a name for the API: %d, %s", code, errs)
	}
	a.SQL(t, fmt.Sprint("UPDATE backends SET wg_ip = 'db', port = ", apiAddr.Port()))
	harness.Eventually(t, harness.WaitTimeout, func() error {
		if problems := fmt.Sprint(a.Status(t).Problems); !strings.Contains(problems, "administrators") {
			return fmt.Errorf("a name for the API, by SQL: %s", problems)
		}
		return nil
	})

	server.addr.Store(first.Addr().String())
	a.MustRun(t, "backend", "set", "db", "--addr", byName, "--pop", b.Node)
	expectBackend("first", a, b)
}

// TestLocalhostBackend: localhost is the machine of the POP that was asked, and no agent can register a name.
func TestLocalhostBackend(t *testing.T) {
	needs.Declare(t, needs.Time)
	p := harness.StartPOP(t, nil, "EDGEPROXY_ALLOW_BACKENDS=127.0.0.0/8")
	port := harness.StartBackendOn(t, "local", "sa", "127.0.0.1").Port()
	p.MustRun(t, "backend", "add", "local", "--region", "sa", "--addr", fmt.Sprint("localhost:", port))
	if b := p.Backends(t)["local"]; b.POP != p.Node || b.IP != "127.0.0.1" || p.BackendFor(t, "") != "local" {
		t.Errorf("%+v", b)
	}
	answer := p.MustRequest(t, "POST", "/api/v1/register", fmt.Sprintf(`{"id":"agent","app":"web","region":"sa","ip":"localhost","port":%d}`, port))
	if !strings.Contains(answer.Body, "only an operator") {
		t.Errorf("a registration with a name: %+v", answer)
	}
}

// TestSearchList: as in resolv.conf(5), the search ends at the first name that matches, also if it has only IPv6.
// If DNS loses that name, its address stays.
func TestSearchList(t *testing.T) {
	needs.Declare(t, needs.Root)
	server, m := startOneNameDNS(t), harness.PlanMesh(t, 1)
	p := m.POPs[0]
	server.useFor(t, p)
	server.addr.Store("127.0.0.9")
	m.Start(t)
	p.MustRun(t, "backend", "add", "db", "--region", "sa", "--addr", "six.test:5432", "--health-check", "off")
	harness.Eventually(t, harness.WaitTimeout, func() error {
		if out := p.MustRun(t, "backend", "list"); !strings.Contains(out, "::1") {
			return fmt.Errorf("want the address ::1 in %s", out)
		}
		return nil
	})
	server.addr.Store("gone")
	harness.WaitForWarning(t, p, true, "cannot resolve six.test, still using ::1: no such host")
}

// TestUnresolvedBackendSaysWhy: an operator finds the reason in status, in explain and in the cause of a request.
func TestUnresolvedBackendSaysWhy(t *testing.T) {
	needs.Declare(t, needs.Root)
	server, m := startOneNameDNS(t), harness.PlanMesh(t, 1)
	p, listen := m.POPs[0], harness.FreeAddress(t)
	server.useFor(t, p)
	server.addr.Store("gone")
	m.Start(t)
	p.MustRun(t, "service", "add", "web", "--listen", listen, "--mode", "tcp", "--http")
	p.MustRun(t, "backend", "add", "web", "--app", "web", "--region", "sa", "--addr", "db:3000")
	const why = "cannot resolve db, so its backends get no clients: no such host"
	harness.WaitForWarning(t, p, true, why)
	harness.Eventually(t, harness.WaitTimeout, func() error {
		if res, err := http.Get("http://" + listen); err == nil {
			res.Body.Close()
		}
		for command, words := range map[string][]string{
			"status":                    {"no backend whose host name has an address", "the host name of a backend has no address"},
			"explain 8.8.8.8 --app web": {"cannot be served", "unresolved", why},
			"requests --json":           {"no server of the app is available: " + why},
		} {
			if _, out, errs := p.Run(t, strings.Fields(command)...); !harness.ContainsAll(out, words) {
				return fmt.Errorf("%s: want %q in %s%s", command, words, out, errs)
			}
		}
		return nil
	})
}
