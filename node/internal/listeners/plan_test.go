package listeners

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/edgeproxy/edgeproxy/mesh"
)

// TestPlanListeners: which services get which addresses, and which faults the others get.
func TestPlanListeners(t *testing.T) {
	tls := func(app, listen string, names ...string) mesh.Service {
		return mesh.Service{App: app, Mode: mesh.TLSPassthrough, Listen: strings.Split(listen, ","), SNI: names}
	}
	tcp := func(app string, listen ...string) mesh.Service {
		return mesh.Service{App: app, Mode: mesh.TCP, Listen: listen}
	}
	plan, faults := planListeners([]mesh.Service{
		tcp("a", ":5432", "192.0.2.1:80"), tls("b", ":443", "b.example", "both.example", "too.example"), tls("c", ":443,:8443", "*.c.example", "both.example", "too.example"),
		tcp("d", ":443"), tcp("e", ":5432"), tcp("f", "127.0.0.1:8180", ":8080"), tcp("g"), tls("h", ":5432", "h.example"), tcp("i", "192.0.2.1:9000"), tcp("j", ":9000"),
	}, map[string]string{"127.0.0.1:8180": "API", "127.0.0.1:8080": "default listener"})
	got := map[string]string{}
	for _, p := range plan {
		for _, s := range p.services {
			got[p.addr] += s.App
		}
	}
	want := map[string]string{":5432": "a", "192.0.2.1:80": "a", ":443": "bc", ":8443": "c", "192.0.2.1:9000": "i"}
	if fmt.Sprint(got) != fmt.Sprint(want) {
		t.Errorf("plan %v, want %v", got, want)
	}
	var messages []string
	for _, f := range faults.list() {
		messages = append(messages, fmt.Sprintf("%s %s: %s", f.App, f.Listen, f.Error))
	}
	wantMessages := []string{
		"c :443: only in part: clients cannot reach the service by the name both.example and 1 more: app b uses that name at the same address",
		"d :443: the address is used by app b, and only services with TLS can share an address",
		"e :5432: the address is used by app a, and only services with TLS can share an address",
		"f 127.0.0.1:8180: the address is used by this POP's API",
		"f :8080: the address is used by this POP's default listener",
		"h :5432: the address is used by app a, and only services with TLS can share an address",
		"j :9000: app i listens at 192.0.2.1:9000, which overlaps with this address",
	}
	if !slices.Equal(messages, wantMessages) {
		t.Errorf("faults\n%s\nwant\n%s", strings.Join(messages, "\n"), strings.Join(wantMessages, "\n"))
	}
}

// TestConflict: a new or changed service takes nothing from another one and gets what it
// asks for. Faults that existed before do not count.
func TestConflict(t *testing.T) {
	tls := func(app, listen string, names ...string) mesh.Service {
		return mesh.Service{App: app, Mode: mesh.TLSPassthrough, Listen: []string{listen}, SNI: names}
	}
	tcp := func(app string, listen ...string) mesh.Service {
		return mesh.Service{App: app, Mode: mesh.TCP, Listen: listen}
	}
	services := []mesh.Service{tcp("b", ":5432"), tcp("c", ":5432"), tls("m", ":443", "m.example"), tls("n", ":443", "n.example", "m.example")}
	for _, c := range []struct {
		changed mesh.Service
		want    string // the app that gets a fault
	}{
		{tcp("a", ":5432"), "a"},
		{tcp("d", ":5432"), "d"},
		{tcp("d", ":5433"), ""},
		{tcp("a", "192.0.2.1:443"), "a"},
		{tls("a", ":443", "n.example"), "a"},
		{tls("z", ":443", "n.example"), "z"},
		{tls("z", ":443", "z.example"), ""},
		{tcp("z", ":8180"), "z"},
		{tcp("b", ":5432", ":5433"), ""},
		{tls("n", ":443", "n.example"), ""},
		{tcp("z"), ""},
	} {
		affected := ""
		if f := Conflict(services, c.changed, map[string]string{"127.0.0.1:8180": "API"}); f != nil {
			affected = f.App
		}
		if affected != c.want {
			t.Errorf("%s at %q by %q hurts %q, want %q", c.changed.App, c.changed.Listen, c.changed.SNI, affected, c.want)
		}
	}
}

// TestPlanIsBounded: the rows of many services cannot use up a POP's descriptors or time.
func TestPlanIsBounded(t *testing.T) {
	var services []mesh.Service
	for i := range 1000 {
		services = append(services, mesh.Service{App: fmt.Sprintf("%04d", i), Mode: mesh.TCP, Listen: []string{fmt.Sprintf(":%d", 10000+i)}})
	}
	plan, faults := planListeners(services, nil)
	if list := faults.list(); len(plan) != maxListeners || len(list) != mesh.MaxFaults || !strings.Contains(list[0].Error, "has reached its limit of") ||
		list[len(list)-1].Error != fmt.Sprintf("and %d more faults", 1000-maxListeners-mesh.MaxFaults+1) {
		t.Errorf("%d listeners, %d faults, the last %v", len(plan), len(list), list[len(list)-1])
	}
	services = nil
	var names, listen []string
	for i := range 256 {
		names = append(names, fmt.Sprintf("%d.example", i))
	}
	for i := range 16 {
		listen = append(listen, fmt.Sprintf(":%d", 10000+i))
	}
	for i := range 100 {
		services = append(services, mesh.Service{App: fmt.Sprintf("%04d", i), Mode: mesh.TLSPassthrough, Listen: listen, SNI: names})
	}
	plan, faults = planListeners(services, nil)
	if list := faults.list(); len(plan) != 16 || len(list) != mesh.MaxFaults {
		t.Errorf("%d listeners, %d faults", len(plan), len(list))
	}
}
