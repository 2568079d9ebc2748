package links

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/netip"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/edgeproxy/edgeproxy/geo"
	"github.com/edgeproxy/edgeproxy/geo/steering"
	"github.com/edgeproxy/edgeproxy/gossip/poplist"
	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/node/internal/links/mux"
	"github.com/edgeproxy/edgeproxy/proxy/dialer"
	"github.com/edgeproxy/edgeproxy/proxy/route"
	"github.com/edgeproxy/edgeproxy/proxy/route/affinity"
	"github.com/rs/zerolog"
)

// listOf returns a list for words such as "eu1 eu2=stopping us1". A name is a region and a digit.
func listOf(words string) *poplist.List {
	list := new(poplist.List)
	for word := range strings.FieldsSeq(words) {
		name, state, _ := strings.Cut(word, "=")
		p := poplist.POP{Name: name, Region: geo.Region(name[:len(name)-1]), State: steering.Ready}
		if state != "" {
			p.State = steering.State(state)
		}
		list.Alive = append(list.Alive, p)
	}
	return list
}

func TestOrderOfCarriers(t *testing.T) {
	var c carriers
	for _, step := range []struct{ pops, demoted, want string }{
		{"eu-fra1 us1", "", ""},
		{"eu2", "", "eu2"},
		{"eu1 eu2", "", "eu2 eu1"},
		{"eu1 eu2 eu3", "", "eu2 eu1 eu3"},
		{"eu1 eu2 eu3", "eu2", "eu1 eu3 eu2"},
		{"eu1 eu2 eu3", "eu2", "eu1 eu3 eu2"}, // by a second client
		{"eu1=stopping eu2 eu3=maintenance", "eu2", "eu2 eu3 eu1"},
		{"eu2 eu3", "", "eu2 eu3"},
	} {
		list := listOf(step.pops)
		c.of("region:eu", list)
		c.demote("region:eu", step.demoted)
		if got := strings.Join(c.of("region:eu", list), " "); got != step.want {
			t.Fatalf("%+v: got %q", step, got)
		}
	}
}

type deliveredError struct{ error }

func (deliveredError) MaybeDelivered() {}

func TestDialEither(t *testing.T) {
	results := map[string]error{"refuses": io.EOF, "refuses too": io.ErrClosedPipe, "full": dialer.ErrFull, "has the data": deliveredError{io.EOF},
		"client leaves": context.Canceled}
	for _, c := range []struct{ first, second, resultOf, failedPOP string }{
		{"connects", "refuses", "connects", ""},
		{"refuses", "connects", "connects", "refuses"},
		{"refuses", "refuses too", "refuses too", "refuses too"},
		{"refuses", "full", "full", "refuses"},
		{"full", "connects", "full", ""},
		{"has the data", "connects", "has the data", "has the data"},
		{"client leaves", "connects", "client leaves", ""},
	} {
		ctx, cancel := context.WithCancel(t.Context())
		_, failedPOP, err := dialEither(ctx, c.first, c.second, true, func(_ context.Context, pop string) (net.Conn, error) {
			if pop == "client leaves" {
				cancel()
			}
			return nil, results[pop]
		})
		if cancel(); err != results[c.resultOf] || failedPOP != c.failedPOP {
			t.Errorf("%+v: got %q, %v", c, failedPOP, err)
		}
	}
}

// silentFirst is a Mesh in which eu1 does not answer, and eu2 refuses all clients.
type silentFirst struct {
	listedPOPs
	eu2 *mux.Mux
}

func (m *silentFirst) OpenLink(ctx context.Context, pop string) (net.Conn, error) {
	if pop == "eu1" {
		<-ctx.Done()
		return nil, ctx.Err()
	}
	near, far := net.Pipe()
	go m.eu2.Serve("us1", far)
	return near, nil
}

func TestTimeOfASilentCarrier(t *testing.T) {
	for _, c := range []struct {
		name          string
		secondHasLink bool
		more          func(context.Context, io.Writer)
		want          string
	}{
		{"second POP has a link", true, nil, "1s, timeout false, next eu1"},
		{"second POP has none", false, nil, "2s, timeout true, next eu2"},
		{"early data", true, func(context.Context, io.Writer) {}, "2s, timeout true, next eu2"},
	} {
		synctest.Test(t, func(t *testing.T) {
			defer time.Sleep(time.Minute) // until the dial of eu1 ends
			m := &silentFirst{listedPOPs{list: *listOf("eu1 eu2")}, mux.New(mux.Config{}, zerolog.Nop())}
			defer m.eu2.Close()
			links := New(Config{}, m, nil, nil, zerolog.Nop())
			defer links.Close()
			links.carriers.of("region:eu", listOf("eu1"))
			if c.secondHasLink {
				_, _ = links.Dial(t.Context(), "eu2", "web")
			}
			ctx, cancel := context.WithTimeout(t.Context(), 2*time.Second)
			defer cancel()
			began := time.Now()
			_, err := links.DialEarly(ctx, "region:eu", "web", dialer.Early{More: c.more})
			got := fmt.Sprintf("%s, timeout %v, next %s", time.Since(began), errors.Is(err, context.DeadlineExceeded), links.Carrier("region:eu"))
			if got != c.want {
				t.Errorf("%s: %s (%v), want %s", c.name, got, err, c.want)
			}
		})
	}
}

func TestPingReplacesASilentCarrier(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		defer time.Sleep(time.Minute) // until the dial of eu1 ends
		m := &silentFirst{listedPOPs{list: *listOf("eu1 eu2")}, mux.New(mux.Config{}, zerolog.Nop())}
		defer m.eu2.Close()
		links := New(Config{}, m, nil, nil, zerolog.Nop())
		defer links.Close()
		links.carriers.of("region:eu", listOf("eu1"))
		ctx, cancel := context.WithTimeout(t.Context(), 2*time.Second)
		defer cancel()
		if err := errors.Join(links.Ping(ctx, "eu2"), links.Ping(ctx, "region:eu")); err != nil || links.Carrier("region:eu") != "eu2" {
			t.Errorf("%v; the carrier is %s", err, links.Carrier("region:eu"))
		}
	})
}

func TestLinksToRegions(t *testing.T) {
	list := listOf("us2 eu1 eu2=maintenance eu3=stopping sa1 sa2=maintenance ap1")
	for regions, want := range map[string]string{
		"eu":       "[eu1 eu2] [eu1 eu2]",
		"eu sa":    "[eu1 eu2 sa1] [eu1 sa1 eu2]",
		"eu sa ap": "[eu1 sa1 ap1] [eu1 sa1 ap1]",
		"us":       "[eu1 eu2 eu3 sa1 sa2 ap1] []",
	} {
		hasBackends := map[string]bool{}
		for code := range strings.FieldsSeq(regions) {
			hasBackends["region:"+code] = true
		}
		if got := fmt.Sprint(new(Links).peersToKeepOpen(mesh.POP{Node: "us1", Region: "us"}, hasBackends, list, true)); got != want {
			t.Errorf("backends in %s: open and warm are %s, want %s", regions, got, want)
		}
	}
}

func TestBackendsThatACarrierServes(t *testing.T) {
	snap, router := linkSnapshot(), route.NewRouter(affinity.NewAddresses(0, 1))
	addr := netip.MustParseAddrPort("10.0.0.2:80")
	snap.Backends = mesh.NewBackends([]mesh.Backend{
		{ID: "nested", At: "region:us-iad", Through: "region:us-iad", Healthy: true, Addr: addr},
		{ID: "web@10.0.0.1", Row: "web", At: "region:us", Healthy: true, Draining: true, Addr: netip.MustParseAddrPort("10.0.0.1:80")},
		{ID: "web@10.0.0.2", Row: "web", At: "region:us", Healthy: true, Addr: addr},
	}...)
	router.Update(snap, time.Now())
	for _, c := range []struct {
		id             string
		isStrict, want bool
	}{{"web@10.0.0.2", true, true}, {"web", false, true}, {"web", true, false}, {"nested", false, false}} {
		links := &Links{router: router, cfg: Config{StrictLimits: c.isStrict}}
		for range 20 {
			if e, _, err := ownBackend(snap, links.replicaOf(c.id), time.Second); (e.Addr == addr) != c.want {
				t.Fatalf("%+v: leads to %v, %v", c, e.Addr, err)
			}
		}
	}
}

// joiningMesh is a Mesh whose membership finds eu1 at a certain time.
type joiningMesh struct {
	Mesh
	foundAt time.Time
}

func (m joiningMesh) POPs() *poplist.List {
	if time.Now().Before(m.foundAt) {
		return listOf("")
	}
	return listOf("eu1")
}

func TestOnlyANewProcessWaitsForACarrier(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		began := time.Now()
		links := New(Config{}, joiningMesh{foundAt: began.Add(200 * time.Millisecond)}, nil, nil, zerolog.Nop())
		defer links.Close()
		for _, step := range []struct{ through, want string }{
			{"region:eu", "200ms: dialled eu1"},
			{"region:us", "3s: no POP of region:us answers"},
			{"region:ap", "3s: no POP of region:ap answers"},
		} {
			_, err := links.dialThrough(t.Context(), step.through, true, func(_ context.Context, pop string) (net.Conn, error) {
				return nil, errors.New("dialled " + pop)
			})
			if got := fmt.Sprint(time.Since(began), ": ", err); got != step.want {
				t.Errorf("got %q, want %q", got, step.want)
			}
		}
	})
}
