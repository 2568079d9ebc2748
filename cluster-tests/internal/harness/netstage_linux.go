package harness

import (
	"errors"
	"fmt"
	"net/netip"
	"os"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/edgeproxy/edgeproxy/internal/testkit/needs"
)

// Namespaces is a substrate on which each POP has a network namespace. A fabric
// carries the packets between them.
//
//	here (.254) --- fabric --- eth0 of POP 0 (.1)
//	                  +------- eth0 of POP 1 (.2) ...
type Namespaces struct {
	Processes
	fabric  *fabric
	first   int // number of the first POP's namespace
	created int
}

// namespaceRuns counts the networks of namespaces that this process has made. Their
// names contain the count, so that they differ.
var namespaceRuns atomic.Int64

// needNamespaces skips the test unless this machine can make network namespaces.
func needNamespaces(t testing.TB) {
	t.Helper()
	needs.Check(t, needs.Root, needs.Debian("iproute2", "nftables"))
	removeLeftovers()
}

// removeLeftovers removes what interrupted runs have left behind, once.
var removeLeftovers = sync.OnceFunc(func() {
	removeOldNamespaces()
	removeOldDisks()
})

func NewNamespaces(t testing.TB, seed uint64, disks bool) *Namespaces {
	t.Helper()
	needNamespaces(t)
	n, pid := int(namespaceRuns.Add(1)), os.Getpid()
	l := newLinks(seed)
	subnet := subnetOf(n)
	s := &Namespaces{
		t: t, links: l, Host: subnet + ".254", disks: disks,
		fabric: newFabric(t, l, subnet), first: 100 * n,
	}
	if err := s.fabric.addPort("", fmt.Sprintf("ep%d.%d", pid%100000, n), -1, netip.MustParseAddr(s.Host)); err != nil {
		t.Fatal(err)
	}
	return s
}

func (s *Namespaces) Raise(n int) *Mesh {
	m := PlanMesh(s.t, n)
	for _, p := range m.POPs {
		s.Place(p)
	}
	m.Start(s.t)
	for _, p := range m.POPs {
		s.resumeAtEnd(p)
	}
	return m
}

func (s *Namespaces) add(m *Mesh) *POP {
	p := m.Add(s.t)
	s.Place(p)
	p.Start(s.t)
	s.resumeAtEnd(p)
	return p
}

// Place makes a namespace for a POP, and removes it when the test ends.
func (s *Namespaces) Place(p *POP) {
	s.configurePOP(p)
	i := s.created
	s.created++
	addr := fmt.Sprintf("%s.%d", s.fabric.subnet, i+1)
	p.Netns = fmt.Sprintf("ep%d-%d", os.Getpid(), s.first+i)
	err := IP("netns", "add", p.Netns)
	if err == nil {
		s.t.Cleanup(func() {
			if err := IP("netns", "del", p.Netns); err != nil {
				s.t.Error(err)
			}
		})
		err = errors.Join(IP("-n", p.Netns, "link", "set", "lo", "up"), s.fabric.addPort(p.Netns, "eth0", i, netip.MustParseAddr(addr)))
	}
	if err != nil {
		s.t.Fatal(err)
	}
	p.Token = NewKey()
	for name, port := range map[string]string{"LISTEN": "8080", "API": "8180", "GOSSIP": "7946", "SYNC": "7947"} {
		p.SetEnv("EDGEPROXY_"+name+"_ADDR", addr+":"+port)
	}
	p.SetEnv("EDGEPROXY_API_TOKEN", p.Token)
	if i > 0 {
		p.SetEnv("EDGEPROXY_JOIN", s.fabric.subnet+".1")
	}
}
