package acme

import (
	"fmt"
	"net/http"
	"net/netip"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/edgeproxy/edgeproxy/internal/testkit/needs"
	"github.com/edgeproxy/edgeproxy/mesh"
)

func TestNamesThatTheAppIsNeverAskedAbout(t *testing.T) {
	withoutAuthority(t, func(t *testing.T, m *memory) {
		m.preview = []string{"*.preview.example.co.uk"}
		const invalid = "not a domain name"
		for name, reason := range map[string]string{
			"": invalid, "192.0.2.7": invalid, "2001:db8::1": invalid, "*.example.org": invalid, "localhost": invalid, "co.uk": invalid,
			"a_b.example.org": invalid, "a..example.org": invalid, "a&b=c.example.org": invalid, "a,b.example.org": invalid,
			strings.Repeat("a.", 122) + "example.org": invalid, strings.Repeat("a", 64) + ".example.org": invalid,
			"login.example.com": "have hosts in example.com,", "example.com": "have hosts in example.com,", "a.example.co.uk": "have hosts in example.co.uk,",
			"a.preview.example.co.uk": "reserved, because a service has it",
		} {
			m.demand("a", name)
			if s, _ := m.pops["a"].ExplainDomain(t.Context(), name, true); !strings.Contains(s.Problem, reason) {
				t.Errorf("%q: %q, want %q", name, s.Problem, reason)
			}
		}
		m.wantQuestions(0)
		m.demand("a", "other.co.uk")
		m.wantRows(1)
	})
}

func TestQuestionHasTheParametersOfBothRivals(t *testing.T) {
	for path, want := range map[string]string{"/allow": "/allow?", "/allow?key=1": "/allow?key=1&"} {
		withoutAuthority(t, func(t *testing.T, m *memory) {
			m.askPath = path
			m.demand("a", shop)
			if got := m.app.lastTarget; got != want+"domain="+shop+"&host="+shop {
				t.Errorf("with %s, the app got %s", path, got)
			}
		})
	}
}

func TestWhatAStatusMeans(t *testing.T) {
	for want, statuses := range map[decision][]int{allowed: {200, 204}, refused: {400, 401, 403, 404, 410}, unanswered: {0, 101, 301, 304, 408, 429, 500, 503}} {
		for _, status := range statuses {
			withoutAuthority(t, func(t *testing.T, m *memory) {
				m.app.status = status
				m.demand("a", shop)
				got, hasRow := m.pops["a"].asker.ask(t.Context(), m.site(), shop), m.domainRow(shop).ID != ""
				if got.decision != want || hasRow != (want == allowed) {
					t.Errorf("status %d: %+v, row %t; want the decision %d", status, got, hasRow, want)
				}
			})
		}
	}
}

func TestAppThatAllowsEveryNameOrdersNothingUntilItIsMended(t *testing.T) {
	withoutAuthority(t, func(t *testing.T, m *memory) {
		m.app.testStatus = http.StatusOK
		for _, name := range customers(3) {
			m.demand("a", name)
		}
		m.wantRows(0)
		m.wantFaults("question")

		m.app.testStatus = http.StatusNotFound
		time.Sleep(time.Minute - time.Second)
		m.after(0)
		if m.app.tests != 1 {
			t.Errorf("%d tests within a minute, want 1", m.app.tests)
		}
		time.Sleep(time.Second)
		m.after(0)
		m.wantFaults("") // without a visitor
		m.demand("a", shop)
		m.wantRows(1)
	})
}

func TestYesDoesNotCountIfTheTestGetsNoAnswer(t *testing.T) {
	withoutAuthority(t, func(t *testing.T, m *memory) {
		m.app.testStatus = http.StatusInternalServerError
		m.demand("a", shop)
		m.wantRows(0)
		m.app.testStatus = http.StatusNotFound
		time.Sleep(10 * time.Second)
		m.demand("a", shop)
		m.wantRows(1)
	})
}

func TestTenQuestionsWithoutAnAnswerAreAFaultUntilTheAppAnswers(t *testing.T) {
	withoutAuthority(t, func(t *testing.T, m *memory) {
		m.askPath, m.app.status = "/allow?key=hush", http.StatusBadGateway
		for _, name := range customers(10) {
			m.wantFaults("")
			m.demand("a", name)
		}
		m.wantFaults("question")
		if text := m.pops["a"].DomainFaults()[0].Text; strings.Contains(text, "hush") || !strings.Contains(text, "502") {
			t.Errorf("want the status and no query in %q", text)
		}
		m.after(0)
		m.wantFaults("")
	})
}

func TestQuestionsAreLimited(t *testing.T) {
	for name, c := range map[string]struct {
		client    string // N is the number of the handshake
		perSecond int
	}{
		"many clients": {"192.0.2.N", 10},
		"many /64":     {"2001:db8:0:N::1", 10},
		"mapped IPv4":  {"::ffff:192.0.2.N", 10},
		"one client":   {"192.0.2.1", 1},
		"one /64":      {"2001:db8::N", 1},
	} {
		t.Run(name, func(t *testing.T) {
			withoutAuthority(t, func(t *testing.T, m *memory) {
				m.app.status = http.StatusNotFound
				pop := m.pops["a"]
				for second := range 25 {
					for i := range 20 {
						client := netip.MustParseAddr(strings.ReplaceAll(c.client, "N", fmt.Sprint((second*20+i)%250)))
						<-pop.Demand(t.Context(), m.site(), fmt.Sprintf("n%d-%d.example.net", second, i), client)
					}
					m.wantQuestions(10 + second*c.perSecond)
					time.Sleep(time.Second)
				}
				if names, clients := len(pop.demands.byName), len(pop.demands.clients); names > 100 || clients > 10 {
					t.Errorf("the POP remembers %d names and %d clients, want only the recent ones", names, clients)
				}
			})
		})
	}
}

func TestClientOverItsLimitLeavesOthersTheirQuestions(t *testing.T) {
	withoutAuthority(t, func(t *testing.T, m *memory) {
		m.app.status = http.StatusNotFound
		for _, name := range customers(200) {
			time.Sleep(10 * time.Millisecond)
			m.demand("a", name)
		}
		m.app.status = http.StatusOK
		<-m.pops["a"].Demand(t.Context(), m.site(), shop, visitor.Next())
		m.wantRows(1)
	})
}

func TestNameHasOneQuestionAtATimeAndARefusalHoldsTenSeconds(t *testing.T) {
	withoutAuthority(t, func(t *testing.T, m *memory) {
		m.app.status, m.app.delay = http.StatusNotFound, time.Second
		for range 5 {
			go m.demand("a", shop)
		}
		time.Sleep(m.app.delay + 9*time.Second)
		m.demand("a", shop)
		m.wantQuestions(1)
		time.Sleep(time.Second)
		m.demand("a", shop)
		m.wantQuestions(2)
	})
}

func TestAtMost256HandshakesWaitFor30Seconds(t *testing.T) {
	withoutAuthority(t, func(t *testing.T, m *memory) {
		var waiting atomic.Int64
		pop, site := m.pops["a"], m.site()
		m.addWaiting(shop)
		p, _ := m.Picture()
		pop.mesh = frozenMesh{m, p}
		for range 2 { // the first ones give their slots back
			for range 300 {
				waiting.Add(1)
				go func() {
					pop.AwaitDomain(t.Context(), site, shop, visitor)
					waiting.Add(-1)
				}()
			}
			for _, want := range []int64{256, 0} {
				time.Sleep(29 * time.Second)
				synctest.Wait()
				if got := waiting.Load(); got != want {
					t.Fatalf("%d handshakes wait, want %d", got, want)
				}
			}
		}
	})
}

// frozenMesh returns one picture, which is quicker than to look for changes.
type frozenMesh struct {
	*memory
	picture Picture
}

func (f frozenMesh) Picture() (Picture, bool) { return f.picture, true }

func TestHandshakeWaitsOnlyForACertificateThatIsOnItsWay(t *testing.T) {
	for name, c := range map[string]struct {
		prepare func(m *memory)
		want    time.Duration
	}{
		"the certificate comes": {func(m *memory) { time.AfterFunc(2100*time.Millisecond, func() { m.addIssued(shop) }) }, 2200 * time.Millisecond},
		"the app refuses":       {func(m *memory) { m.app.status = http.StatusNotFound }, 0},
		"an order has failed":   {func(m *memory) { m.edit(shop, func(row *mesh.Cert) { row.Failures = 1 }) }, 0},
		"the budget is used up": {func(m *memory) { m.pops["a"].budget.add(orderBurst, m.now) }, 0},
		"orders are paused":     {func(m *memory) { m.pops["a"].domainTasks.pause(m.now.Add(time.Minute)) }, 0},
	} {
		withoutAuthority(t, func(t *testing.T, m *memory) {
			c.prepare(m)
			began := time.Now()
			m.pops["a"].AwaitDomain(t.Context(), m.site(), shop, visitor)
			if got := time.Since(began); got != c.want {
				t.Errorf("%s: the handshake waited %s, want %s", name, got, c.want)
			}
		})
	}
}

func TestMeshHasAtMost10000Domains(t *testing.T) {
	needs.Slow(t)
	withoutAuthority(t, func(t *testing.T, m *memory) {
		m.addWaiting(customers(9_999)...)
		m.wantFaults("")
		m.demand("a", shop)
		m.demand("a", "late.example.org")
		m.wantQuestions(1)
		m.wantRows(10_000)
		m.wantFaults("limit")
	})
}
