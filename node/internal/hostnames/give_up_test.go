package hostnames

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/rs/zerolog"
)

const dockerConf = "search lan\nnameserver\t127.0.0.11\noptions ndots:0\n"

// failingResolver returns a resolver whose lookups fail. Its name had 10.0.0.1 and 10.0.0.2, and has a row for each port.
func failingResolver(t *testing.T, conf, host string, ports ...uint16) (*Resolver, *mesh.Snapshot) {
	r := New(Config{
		File:    filepath.Join(t.TempDir(), "hosts"),
		Dial:    func(context.Context, string, string) (net.Conn, error) { return nil, errors.New("no DNS") },
		Refusal: func(netip.Addr) string { return "" },
		Passes:  func(context.Context, *mesh.Backend) bool { return true },
		Fall:    func(*mesh.Backend, bool) int { return 0 },
	}, zerolog.Nop())
	r.ownNetworks = func() []netip.Prefix {
		return []netip.Prefix{netip.MustParsePrefix("10.0.0.9/24"), netip.MustParsePrefix("fd00::9/64")}
	}
	r.resolvConf = filepath.Join(t.TempDir(), "resolv.conf")
	if err := os.WriteFile(r.resolvConf, []byte(conf), 0o600); err != nil {
		t.Fatal(err)
	}
	var rows mesh.Rows
	for _, port := range ports {
		rows.Backends = append(rows.Backends, []any{fmt.Sprint("db", port), "db", "sa", host, int64(port), nil, nil, nil, nil, nil})
	}
	snap := mesh.NewSnapshot(mesh.POP{Node: "sa"}, rows, nil)
	r.answers[host] = answerWith("10.0.0.1", "10.0.0.2")
	r.Apply(snap, snap)
	return r, snap
}

func TestAddressIsGivenUpWhileLookupsFail(t *testing.T) {
	lookUpOutsideBubble(t)
	results := map[byte]error{'a': nil, 'r': syscall.ECONNREFUSED, 't': os.ErrDeadlineExceeded, 'u': syscall.ENETUNREACH, 'x': syscall.EMFILE}
	for what, c := range map[string]struct {
		conf, host string
		hangs      bool     // the lookups; otherwise they fail at once
		ports      []string // at 10.0.0.1, the results of the connects to each port; the last one lasts
		after      time.Duration
	}{
		"it accepts":                   {ports: []string{"a"}},
		"its app restarts":             {ports: []string{"r"}},
		"it stalls now and then":       {ports: []string{"tatrta"}},
		"the POP lacks descriptors":    {ports: []string{"x"}},
		"one port of two refuses":      {ports: []string{"t", "r"}},
		"it answers nothing":           {ports: []string{"tta"}, after: 6 * time.Second},
		"it falls silent later":        {ports: []string{"aatta"}, after: 11 * time.Second},
		"connects fail at once":        {ports: []string{"uua"}, after: 4 * time.Second},
		"four ports take no longer":    {ports: []string{"t", "t", "t", "t"}, after: 6 * time.Second},
		"the first lookup still hangs": {hangs: true, ports: []string{"tta"}, after: 6 * time.Second},
		"a container accepts":          {conf: dockerConf, ports: []string{"a"}},
		"a container refuses":          {conf: dockerConf, ports: []string{"ra"}, after: watchDelay},
		"a container has one port":     {conf: dockerConf, ports: []string{"r", "a"}},
		"a server refuses in Docker":   {conf: dockerConf, host: "db.lan", ports: []string{"r"}},
	} {
		t.Run(what, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				host, start := cmp.Or(c.host, "stopped"), time.Now()
				r, _ := failingResolver(t, c.conf, host, []uint16{1, 2, 3, 4}[:len(c.ports)]...)
				if c.hangs {
					r.cfg.Dial = func(ctx context.Context, _, _ string) (net.Conn, error) { <-ctx.Done(); return nil, ctx.Err() }
				}
				r.cfg.Connect = func(_ context.Context, b *mesh.Backend) error {
					if b.Addr.Addr().String() == "10.0.0.2" {
						return nil
					}
					script := c.ports[b.Addr.Port()-1]
					result := script[min(int(time.Since(start)/connectInterval), len(script)-1)]
					if result == 't' {
						time.Sleep(2 * time.Second)
					}
					return results[result]
				}
				ctx, cancel := context.WithCancel(t.Context())
				go r.Run(ctx, func() {})
				for range 60 {
					time.Sleep(time.Second / 2)
					synctest.Wait()
					want := "[10.0.0.1 10.0.0.2]"
					if c.after > 0 && time.Since(start) >= c.after {
						want = "[10.0.0.2]"
					}
					if got := fmt.Sprint(r.answer(host).addrs); got != want {
						t.Errorf("after %s: got %s, want %s", time.Since(start), got, want)
						break
					}
				}
				cancel()
				time.Sleep(time.Minute) // for the connects and lookups to end
			})
		})
	}
}

func TestThreeDenialsEndOnlyAContainer(t *testing.T) {
	for what, c := range map[string]struct {
		conf, host, addr string
		ends             bool
	}{
		"container":           {dockerConf, "db", "10.0.0.1", true},
		"container with IPv6": {dockerConf, "db", "fd00::1", true},
		"server in the LAN":   {dockerConf, "nas", "192.168.1.5", false},
		"name with a dot":     {dockerConf, "db.lan", "10.0.0.1", false},
		"other resolver":      {"# nameserver 127.0.0.11\nnameserver 127.0.0.110\n", "db", "10.0.0.1", false},
	} {
		r, _ := failingResolver(t, c.conf, c.host, 1)
		r.answers[c.host] = answerWith(c.addr)
		for i := 1; i <= goneAfter; i++ {
			a := r.updateAnswer(c.host, r.afterFailure(c.host, errNoHost).replacing)
			hasEnded := strings.Contains(a.describe(c.host), c.addr+" "+whyContainerEnded)
			if want := c.ends && i == goneAfter; hasEnded != want || r.awaitsAddrs(c.host, a) != want {
				t.Errorf("%s, denial %d: got %+v", what, i, a)
			}
		}
	}
}

func TestOnlyDNSBringsAnAddressBack(t *testing.T) {
	var z zone
	r, addr := newResolver(t, &z), netip.MustParseAddr("127.0.0.1")
	lookUp := func(records []string) (succeeded bool) {
		z.records.Store(&records)
		r.refresh(t.Context(), name, false, func() { succeeded = true })
		return succeeded
	}
	addrIn(r)
	lookUp([]string{name + " 5 A 127.0.0.1"})
	late := r.afterFailure(name, errDNS) // of a lookup that has failed earlier, and is stored later
	r.giveUp(name, addr, whySilent)
	r.updateAnswer(name, late.replacing)
	if lookUp(nil) {
		t.Error("a failed lookup ends the watch")
	}
	const want = "cannot resolve db.example., and its last address 127.0.0.1 answered nothing, so its backends get no clients"
	if _, why, _ := r.Apply(snapshotWith(name), &mesh.Snapshot{}).LeftOut("db"); !strings.HasPrefix(why, want) || r.Faults()[0].Error != why {
		t.Errorf("the backend says %q, and the POP %v", why, r.Faults())
	}
	_, addrs := r.prune()
	r.save(addrs)
	if got := addrIn(New(r.cfg, zerolog.Nop())); got != "" {
		t.Errorf("the next process uses %s", got)
	}
	if !lookUp([]string{name + " 5 A 127.0.0.1"}) || addrIn(r) != "127.0.0.1:5432" || len(r.Faults()) > 0 {
		t.Errorf("after DNS has returned: %q, %v", addrIn(r), r.Faults())
	}
}
