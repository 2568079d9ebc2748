package acme

import (
	"bytes"
	"context"
	"errors"
	"net/http"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/edgeproxy/edgeproxy/internal/dnsprovider"
	"github.com/edgeproxy/edgeproxy/internal/loops"
	"github.com/edgeproxy/edgeproxy/internal/testkit/needs"
	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/mholt/acmez/v3/acme"
	"github.com/rs/zerolog"
)

const apex, wildcard = "example.com", "*.example.com"

// zone is example.com at a DNS provider.
type zone struct {
	texts  map[string]bool
	err    error // of every call
	calls  int
	waits  []time.Duration // for its records; they take no real time
	onWait func()
}

func (z *zone) Add(_ context.Context, r dnsprovider.Record) error {
	z.calls++
	z.texts[r.Text] = true
	return z.err
}

func (z *zone) Delete(_ context.Context, r dnsprovider.Record) error {
	z.calls++
	delete(z.texts, r.Text)
	return z.err
}

func (z *zone) sleep(_ context.Context, d time.Duration) bool {
	if d > 0 {
		z.waits = append(z.waits, d)
		z.onWait()
	}
	return true
}

// providerMesh returns a mesh in which only the POP with the last turn has a DNS provider.
func providerMesh(t *testing.T, names ...string) (*memory, *pebble, *zone) {
	authority, z := startPebble(t, 90*day, false), &zone{texts: map[string]bool{}, onWait: func() {}}
	m, pops := newMesh(t, authority.directory)
	m.names, m.withDNS = names, rankPOPs(mesh.CertID(names), m.alive)[2:]
	pop := pops[m.withDNS[0]]
	pop.cfg.DNS, pop.sleep = &dnsprovider.Provider{Client: z, Zones: []string{apex}}, z.sleep
	return m, authority, z
}

func TestOnePOPWithAProviderOrdersForAll(t *testing.T) {
	t.Parallel()
	m, _, z := providerMesh(t, apex, wildcard)
	z.onWait = func() {
		if step := m.pops["a"].List("")[0].Step; len(z.texts) != 2 || !strings.Contains(step, "waits up to 30 s") {
			t.Errorf("during the wait: records %v, step %q", z.texts, step)
		}
	}
	m.after(0)
	m.mustServe(www)
	if len(z.texts) > 0 || !slices.Equal(z.waits, []time.Duration{30 * time.Second}) {
		t.Errorf("records left: %v; waits: %v", z.texts, z.waits)
	}
}

// A POP that has just stopped still counts as alive, and may have the first turn.
func TestWildcardWaitsForEachPOPWithAProvider(t *testing.T) {
	pops := []string{"a", "b", "c"}
	for _, names := range [][]string{{wildcard}, {apex}} {
		row := mesh.Cert{ID: mesh.CertID(names), Names: names}
		ranked := rankPOPs(row.ID, pops)
		p := Picture{Alive: pops, WithDNS: ranked[1:]}
		without := &Manager{cfg: Config{Node: ranked[0], DNS: &dnsprovider.Provider{}}}
		last := &Manager{cfg: Config{Node: ranked[2], DNS: &dnsprovider.Provider{Client: &zone{}, Zones: []string{apex}}}}
		if isLater := without.orderDelay(p, neededCert{}, row) > last.orderDelay(p, neededCert{}, row); isLater != isWildcard(names[0]) {
			t.Errorf("%s: the POP without a provider waits %v, and the last with one %v", names, without.orderDelay(p, neededCert{}, row), last.orderDelay(p, neededCert{}, row))
		}
	}
}

func TestOrderDeletesTheRecordsOfAnInterruptedOne(t *testing.T) {
	t.Parallel()
	m, _, z := providerMesh(t, wildcard)
	row, own, foreign := m.row(), strings.Repeat("A", 43), strings.Repeat("E", 43)
	row.Challenges = []mesh.Challenge{{Type: "dns-01", Name: apex, Proof: own}, {Type: "dns-01", Name: shop, Proof: foreign}}
	m.certs[row.ID], z.texts[own], z.texts[foreign] = row, true, true
	if m.after(0); len(z.texts) != 1 || !z.texts[foreign] {
		t.Errorf("records: %v", z.texts)
	}
}

func TestRefusedWildcardStaysWithTheProvidersPOP(t *testing.T) {
	t.Parallel()
	m, authority, z := providerMesh(t, wildcard)
	methods := recordMethods(m, authority)
	z.err = errors.New("wrong token")
	for range 3 {
		if m.after(time.Hour); m.row().Problem != wildcard+": at POP "+m.withDNS[0]+", wrong token" || len(*methods)+len(z.waits) > 0 {
			t.Fatalf("problem %q, checks %v, waits %v", m.row().Problem, *methods, z.waits)
		}
	}
}

func TestPortsProveNamesIfTheProviderIsUnreachable(t *testing.T) {
	t.Parallel()
	m, authority, z := providerMesh(t, apex, www)
	methods, log := recordMethods(m, authority), &bytes.Buffer{}
	z.err, m.pops[m.withDNS[0]].log = dnsprovider.ErrUnreachable, zerolog.New(log)
	m.after(0)
	m.mustServe(www)
	if z.calls != 1 || slices.Contains(*methods, "dns-01") || !strings.Contains(log.String(), "provider is unreachable") {
		t.Errorf("%d calls, checks %v, log:\n%s", z.calls, *methods, log)
	}
}

func TestTrialAtAProviderFollowsAFailure(t *testing.T) {
	m, authority, z := providerMesh(t, wildcard)
	trial := startPebble(t, 90*day, false)
	staging[authority.directory] = trial.directory
	defer delete(staging, authority.directory)
	z.err = errors.New("wrong token")
	if m.after(0); trial.orders.Load() > 0 {
		t.Error("the first order had a trial")
	}
	z.err = nil
	m.pops[m.withDNS[0]].sleep = func(ctx context.Context, d time.Duration) bool {
		deadline, _ := ctx.Deadline()
		return time.Until(deadline) > d && z.sleep(ctx, d)
	}
	if m.after(time.Minute); !slices.Equal(z.waits, []time.Duration{time.Minute, time.Minute}) {
		t.Errorf("the trial and the order have waited %v", z.waits)
	}
}

func TestWaitsGrowWithFailuresAndFitTheOrder(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for _, test := range []struct{ failures, batches, seconds int }{{0, 1, 30}, {1, 1, 60}, {2, 1, 120}, {9, 1, 120}, {0, 3, 90}, {2, 3, 240}} {
			x, began := &order{Manager: &Manager{sleep: loops.Sleep}, row: mesh.Cert{Failures: int64(test.failures)}}, time.Now()
			x.provider.published = make([]mesh.Challenge, 1)
			for i := range test.batches {
				x.awaitProofs(t.Context(), test.batches-i)
			}
			if got := time.Since(began); got != time.Duration(test.seconds)*time.Second {
				t.Errorf("%+v: waited %s", test, got)
			}
		}
	})
}

func TestFailedOrderKeepsAnotherPOPsCertificate(t *testing.T) {
	needs.Slow(t)
	t.Parallel()
	other, _ := servingMesh(t, wildcard)
	for _, during := range []string{newOrderPath, "/finalize-order/"} { // before and after the challenges are written
		m, authority, _ := providerMesh(t, wildcard)
		authority.intercept = func(w http.ResponseWriter, r *http.Request) bool {
			if strings.HasPrefix(r.URL.Path, during) {
				_ = m.Write(t.Context(), Change{Certs: []mesh.Cert{other.row()}}) // it cannot fail
			}
			isLast := strings.HasPrefix(r.URL.Path, "/finalize-order/")
			if isLast {
				w.WriteHeader(http.StatusForbidden)
			}
			return isLast
		}
		if m.after(0); m.row().Failures != 1 || m.row().Chain != other.row().Chain {
			t.Errorf("written during %s: %+v", during, m.row())
		}
	}
}

func TestFailedDNSCheckPrintsTheCNAME(t *testing.T) {
	provider := &dnsprovider.Provider{Client: &zone{}, Zones: []string{apex}, Domains: []string{shop}}
	for _, err := range []error{acme.Problem{Type: acme.ProblemTypeUnauthorized}, acme.Problem{Type: acme.ProblemTypeDNS}, errCheckTimeout} {
		x := &order{Manager: &Manager{cfg: Config{DNS: provider}}, methods: map[string][]string{shop: {"dns-01"}}, failed: map[string]error{}}
		x.fail(shop, err)
		if got := explain(x.failed[shop]); !strings.Contains(got, "CNAME _acme-challenge."+shop+"."+apex) || strings.Contains(got, "at the POPs") {
			t.Error(got)
		}
	}
}

func TestProblemShowsAMistypedZone(t *testing.T) {
	for name, isShown := range map[string]bool{"exmaple.com": true, apex: false} {
		provider := &dnsprovider.Provider{Client: &zone{}, Zones: []string{name}}
		x := &order{Manager: &Manager{cfg: Config{DNS: provider}}, failed: map[string]error{www: errCheckTimeout}}
		x.needed.names = []string{www}
		if got := x.problem(mesh.Cert{}, nil); strings.Contains(got, "set only for "+name) != isShown {
			t.Errorf("with the zone %s: %s", name, got)
		}
	}
}

func TestCorrectedTokenIsTriedSoonAfterTheRestart(t *testing.T) {
	t.Parallel()
	m, _, z := providerMesh(t, wildcard)
	z.err = errors.New("wrong token")
	for range 3 {
		m.after(time.Hour)
	}
	z.err = nil
	m.restart(m.withDNS[0])
	m.pops[m.withDNS[0]].sleep = z.sleep
	m.after(firstRetry)
	m.mustServe(www)
}

func TestPublicNameIsProvedWithoutATXTRecord(t *testing.T) {
	t.Parallel()
	for _, public := range [][]string{nil, {www}} {
		m, _, z := providerMesh(t, www)
		m.public, m.alive = public, m.withDNS
		m.after(0)
		m.mustServe(www)
		if wroteRecords := z.calls > 0; wroteRecords != (public == nil) {
			t.Errorf("public names %v: %d calls to the provider", public, z.calls)
		}
	}
}

func TestServiceSharesAWildcardWhileThatWorks(t *testing.T) {
	t.Parallel()
	for name, end := range map[string]func(*memory, *pebble){
		"its service goes":        func(m *memory, _ *pebble) { m.names = nil },
		"a name is outside of it": func(m *memory, _ *pebble) { m.preview = []string{"a.b.example.com", www} },
		"its renewal fails near its end": func(m *memory, authority *pebble) {
			authority.block(m.t, wildcard)
			m.after(85 * day)
		},
	} {
		t.Run(name, func(t *testing.T) {
			m, authority, _ := providerMesh(t, wildcard)
			m.after(0)
			m.preview = []string{www}
			m.after(time.Second)
			authority.wantIssued(t, 1)
			if all := m.pops["a"].List("x"); len(all) != 1 || !slices.Equal(all[0].Names, m.names) {
				t.Fatalf("the certificates of the second service: %+v", all)
			}
			end(m, authority)
			for range 3 {
				m.after(turnTime)
			}
			if all := m.pops["a"].List("x"); len(all) != 1 || all[0].Leaf == nil || !slices.Equal(all[0].Names, m.preview) {
				t.Errorf("the certificates of the second service: %+v", all)
			}
		})
	}
}

func TestServiceKeepsAWildcardThatStillServesIt(t *testing.T) {
	t.Parallel()
	for name, change := range map[string]func(*memory, *pebble){
		"its service gets another name": func(m *memory, _ *pebble) { m.names = []string{wildcard, apex} },
		"that name fails": func(m *memory, authority *pebble) {
			authority.block(m.t, apex)
			m.names = []string{wildcard, apex}
		},
		"a renewal fails": func(m *memory, authority *pebble) {
			authority.block(m.t, wildcard)
			if err := m.pops["a"].Renew(m.t.Context(), "web"); err != nil {
				m.t.Fatal(err)
			}
		},
	} {
		t.Run(name, func(t *testing.T) {
			m, authority, _ := providerMesh(t, wildcard)
			m.after(0)
			m.preview = []string{www}
			change(m, authority)
			for range 4 {
				if all := m.pops["a"].List("x"); len(all) != 1 || !slices.Contains(all[0].Names, wildcard) {
					t.Fatalf("the certificates of the second service: %+v", all)
				}
				m.after(turnTime)
				m.mustServe(www)
			}
		})
	}
}

func TestRenewalOfAServiceSparesTheWildcardThatItShares(t *testing.T) {
	t.Parallel()
	m, authority, _ := providerMesh(t, wildcard)
	m.after(0)
	m.preview = []string{www}
	issued := int64(1)
	for name, want := range map[string]error{"x": ErrShared, www: ErrShared, "web": nil, wildcard: nil, "": nil} {
		if err := m.pops["a"].Renew(t.Context(), name); !errors.Is(err, want) {
			t.Errorf("%q: got %v, want %v", name, err, want)
		}
		if want == nil {
			issued++
		}
		m.after(time.Second)
		authority.wantIssued(t, issued)
	}
}
