package admin_test

import (
	"errors"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/api"
	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/mesh/meshtest"
	"github.com/edgeproxy/edgeproxy/mesh/schema"
	"github.com/edgeproxy/edgeproxy/node/internal/admin"
)

var namedBackend = setUp{steps: []command{backend("w1", "web"), setBackend("w1", "addr", "web.invalid:80")}}

func TestSpreadIsIgnoredAfterAMergeWithAnIPAddress(t *testing.T) {
	pops := namedBackend.build(t, "a", "b")
	spread, moved := pops[0].run(t, setBackend("w1", "spread", true), time.Second), pops[1].run(t, setBackend("w1", "addr", "192.0.2.9:80"), time.Second)
	for _, v := range []*view{spread.merge(t, moved), moved.merge(t, spread)} {
		if v.Backends.Len() != 1 || meshtest.Backends(v.Backends)[0].Spread || len(v.Problems) != 1 {
			t.Errorf("backends %+v, problems %+v", v.Backends, v.Problems)
		}
	}
}

func TestABackendIsLeftOutAfterAMergeOfARegionWithLoopback(t *testing.T) {
	pops := namedBackend.build(t, "a", "b")
	private, moved := pops[0].run(t, setBackend("w1", "pop", "region:eu"), time.Second), pops[1].run(t, setBackend("w1", "addr", ":3000"), time.Second)
	for _, v := range []*view{private.merge(t, moved), moved.merge(t, private)} {
		if v.Backends.Len() != 0 || len(v.Problems) != 1 {
			t.Errorf("backends %+v, problems %+v", v.Backends, v.Problems)
		}
	}
}

func openNamedBackend(t *testing.T) *pop {
	p := namedBackend.build(t, "a")[0].open(t, time.Second)
	t.Cleanup(func() { p.store.Close(); os.RemoveAll(filepath.Dir(p.path)) })
	return p
}

func TestAnInvalidRegionBySQLLetsNoPOPConnect(t *testing.T) {
	p := openNamedBackend(t)
	must(t, p.run(t.Context(), plainSQL("INSERT INTO backend_pops VALUES ('w1', 'region:e u')")))
	if snap := p.router.Snapshot(); meshtest.Backends(snap.Backends)[0].Through == "" || len(snap.Problems) != 1 {
		t.Errorf("backends %+v, problems %+v", snap.Backends, snap.Problems)
	}
}

func TestAnIgnoredSpreadDoesNotStopADrain(t *testing.T) {
	must(t, openNamedBackend(t).run(t.Context(),
		then(setBackend("w1", "spread", true), plainSQL("UPDATE backends SET wg_ip = '192.0.2.1'"), setBackend("w1", "draining", true))))
}

func TestTheIDOfASpreadRowLeavesRoomForAnAddress(t *testing.T) {
	p := openNamedBackend(t)
	for length, isValid := range map[int]bool{215: true, 216: false} {
		id := strings.Repeat("x", length)
		if err := p.run(t.Context(), then(backend(id, "web"), setBackend(id, "addr", "web.invalid:80", "spread", true))); (err == nil) != isValid {
			t.Errorf("%d bytes: %v", length, err)
		}
	}
}

// markAsNew sets IsNew for an option until the test ends. The test must not be parallel.
func markAsNew(t *testing.T, table, option string) {
	all := mesh.Tables.Get(table).Options
	c := &all[slices.IndexFunc(all, func(c schema.Column) bool { return c.Name == option })]
	c.IsNew = true
	t.Cleanup(func() { c.IsNew = false })
}

func TestANewOptionNeedsForceBesideAnOlderPOP(t *testing.T) {
	markAsNew(t, "backends", "spread")
	markAsNew(t, "services", "access_log")
	p := openNamedBackend(t)
	older := []string{"old"}
	p.Admin = admin.New(admin.Config{Now: p.time, Older: func() []string { return older }}, p.router, p)
	for _, c := range []command{
		setBackend("w1", "spread", true), apply("backends: {w1: {app: web, region: eu, addr: 'web.invalid:80', spread: true}}"),
		set("web", "access_log", true), apply("services: {web: {access_log: true}}"),
	} {
		if err := p.run(t.Context(), c); err == nil || !strings.Contains(err.Error(), "not supported by POP old") {
			t.Errorf("%s: %v", c.name, err)
		}
	}
	must(t, p.run(t.Context(), set("web", "early_data", true))) // it is not new
	must(t, p.run(t.Context(), setBackend("w1", "spread", true, "force", true)))
	must(t, p.run(t.Context(), setBackend("w1", "spread", false)))
	older = nil
	must(t, p.run(t.Context(), setBackend("w1", "spread", true)))
}

func TestAChangeOfAReplicaNamesTheCommandsThatWork(t *testing.T) {
	p := openNamedBackend(t)
	replica := mesh.Backend{ID: "w1@192.0.2.7", Row: "w1", Addr: netip.MustParseAddrPort("192.0.2.7:80")}
	p.router.Update(&mesh.Snapshot{Backends: mesh.NewBackends(replica)}, p.time())
	if err := p.DeleteBackend(t.Context(), replica.ID); !errors.Is(err, api.ErrConflict) || !strings.Contains(err.Error(), "--addr 192.0.2.7:80 --disabled") {
		t.Error(err)
	}
}

func TestAForgottenRegionGetsAWarningAtOnce(t *testing.T) {
	p, regions := openNamedBackend(t), map[string]string{"a": "eu"}
	p.Admin = admin.New(admin.Config{Now: p.time,
		Regions: func() map[string]string { return regions }, IsShared: func(netip.Addr) bool { return false }}, p.router, p)
	must(t, p.run(t.Context(), backend("w2", "web")))
	for _, c := range []struct {
		popOfOther, regionOfPeer string
		want                     bool
	}{{"a", "us", false}, {"region:eu", "eu", false}, {"region:eu", "us", true}} {
		regions["b"] = c.regionOfPeer
		must(t, p.run(t.Context(), setBackend("w1", "pop", c.popOfOther)))
		b, err := p.UpdateBackend(t.Context(), "w2", api.Patch{Addr: new("10.244.0.7:80")})
		if err != nil || strings.Contains(strings.Join(b.Warnings, ""), "backend set w2 --pop region:") != c.want {
			t.Errorf("%+v: %q, %v", c, b.Warnings, err)
		}
	}
}

func TestAStoredFenceIsNotExported(t *testing.T) {
	p := openNamedBackend(t)
	must(t, p.run(t.Context(), set("web", "access_log", true)))
	must(t, p.run(t.Context(), plainSQL("INSERT INTO options VALUES ('services/web/restrict_send_expect', '1'), ('services/web/restrict_later', '1')")))
	file, err := p.Export(t.Context())
	if text := string(file); err != nil || strings.Contains(text, "send_expect") || !strings.Contains(text, "later") {
		t.Errorf("%v, and the export is:\n%s", err, file)
	}
}
