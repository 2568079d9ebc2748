package harness

import (
	"errors"
	"fmt"
	"net/netip"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"
)

var labRegions = []string{"sa", "us", "eu"}

// Containers is a substrate that plays scenarios in the lab. There is only one
// lab, so they are played one after the other, and each begins by resetting it.
type Containers struct {
	lab   *Lab
	t     testing.TB
	mesh  *Mesh
	ids   map[*POP]string // of the containers
	links map[[2]int]Link
}

func NewContainers(t testing.TB, l *Lab) *Containers {
	return &Containers{lab: l, t: t, ids: map[*POP]string{}, links: map[[2]int]Link{}}
}

func (c *Containers) Refuses(fault string) string {
	switch fault {
	case "delay":
		return "nothing between containers delays packets"
	case "disk":
		return "the volumes of the lab are on the disk of this machine"
	case "skew":
		return "a container's settings last as long as it does"
	case "upgrade":
		return "process 1 of a container cannot be replaced by another"
	case "join":
		return "an extra POP has no volume in which its rows could be read"
	}
	return ""
}

// Docker runs a docker command and returns its output.
func Docker(args ...string) (string, error) {
	return RunTool(time.Minute, "", append([]string{"docker"}, args...)...)
}

func (c *Containers) Raise(n int) *Mesh {
	c.t.Helper()
	if n != len(labRegions) {
		c.t.Skipf("the lab has three POPs, not %d", n)
	}
	c.mesh = &Mesh{}
	for i, region := range labRegions {
		p, err := c.find(region, labAddr(0, i+1))
		if err != nil {
			c.t.Fatal(err)
		}
		c.mesh.POPs = append(c.mesh.POPs, p)
	}
	c.t.Cleanup(func() {
		if c.t.Failed() {
			for _, p := range c.mesh.POPs {
				log, _ := Docker("logs", "--tail", "60", c.ids[p])
				c.t.Logf("%s\n%s", p.state(), log)
			}
		}
	})
	if err := c.reset(); err != nil {
		c.t.Fatal(err)
	}
	WaitForMesh(c.t, c.mesh.POPs...)
	WaitForEqualRows(c.t, ConvergeTimeout, c.mesh.POPs...)
	return c.mesh
}

// find returns a POP that stands for the container of a region's POP.
func (c *Containers) find(region string, addr netip.Addr) (*POP, error) {
	id, err := c.lab.container("pop-" + region)
	if err != nil {
		return nil, err
	}
	dir, err := c.lab.volume(region)
	if err != nil {
		return nil, err
	}
	p := &POP{Dir: dir, DB: filepath.Join(dir, "routing.db"), Token: c.lab.token, Log: &LogBuffer{}, container: id, Env: []string{"EDGEPROXY_REGION=" + region}}
	p.Node, p.API, p.Listen = "pop-"+region, addr.String()+":8180", addr.String()+":8080"
	c.ids[p] = id
	return p, nil
}

// reset undoes what the previous scenario has done. It resets rows, and
// restarts the POPs so that they forget which clients are bound to which
// backends.
func (c *Containers) reset() error {
	var all sync.WaitGroup
	errs := make([]error, len(c.mesh.POPs))
	for i, p := range c.mesh.POPs {
		_, _ = Docker("unpause", c.ids[p]) // most are not paused
		all.Go(func() { _, errs[i] = Docker("restart", "-t", "10", c.ids[p]) })
	}
	all.Wait()
	if err := errors.Join(errs...); err != nil {
		return err
	}
	for _, p := range c.mesh.POPs {
		if err := WaitFor(WaitTimeout, p.CheckReady); err != nil {
			return err
		}
	}
	return c.mesh.POPs[0].Write("DELETE FROM backends WHERE app='" + scenarioApp + "'; UPDATE backends SET healthy=1, weight=1+(id LIKE '%-1') WHERE app='myapp'")
}

func (c *Containers) add(*Mesh) *POP { panic("refused") }

func (c *Containers) power(p *POP, to string) error {
	command := map[string]string{"run": "start", "resume": "unpause"}[to]
	if command == "" {
		command = to
	}
	if _, err := Docker(command, c.ids[p]); err != nil || to != "run" {
		return err
	}
	if err := WaitFor(WaitTimeout, func() error { _, _, err := p.readiness(); return err }); err != nil {
		return err
	}
	return c.setFirewallRules() // the container has a new network namespace
}

func (c *Containers) Change(from, to int, f func(*Link)) error {
	at := c.links[[2]int{from, to}]
	f(&at)
	c.links[[2]int{from, to}] = at
	return c.setFirewallRules()
}

func (c *Containers) heal() error {
	clear(c.links)
	return c.setFirewallRules()
}

// setFirewallRules sets the firewall rules in every POP's namespace that drop packets as
// c.links says.
func (c *Containers) setFirewallRules() error {
	pids, addrs := make([]string, len(c.mesh.POPs)), make([]string, len(c.mesh.POPs))
	for i, p := range c.mesh.POPs { // a container may get new addresses at each start
		text, err := Docker("inspect", "-f", "{{.State.Pid}}{{range .NetworkSettings.Networks}} {{.IPAddress}}{{end}}", c.ids[p])
		if err != nil {
			return err
		}
		f := strings.Fields(text)
		pids[i], addrs[i] = f[0], strings.Join(f[1:], ", ")
	}
	for i, pid := range pids {
		if pid == "0" {
			continue // it does not run, and gets its rules when it starts
		}
		var rules strings.Builder
		for j, from := range addrs {
			switch l := c.links[[2]int{j, i}]; {
			case from == "": // it does not run
			case l.Cut:
				fmt.Fprintf(&rules, "  ip saddr { %s } drop\n", from)
			case l.loss > 0:
				fmt.Fprintf(&rules, "  ip saddr { %s } numgen random mod 100 < %d drop\n", from, l.loss)
			}
		}
		script := "table inet scenario\ndelete table inet scenario\ntable inet scenario {\n chain in {\n  type filter hook input priority 0\n" + rules.String() + " }\n}\n"
		if _, err := RunTool(WaitTimeout, script, "nsenter", "-t", pid, "-n", "nft", "-f", "-"); err != nil {
			return err
		}
	}
	return nil
}

func (c *Containers) backends(*Mesh) (map[string]netip.AddrPort, error) {
	all := map[string]netip.AddrPort{}
	for network, region := range labRegions {
		for i := range 3 {
			all[fmt.Sprintf("%s-node-%d", region, i+1)] = netip.AddrPortFrom(labAddr(network+1, i+1), 8080)
		}
	}
	return all, nil
}

func (c *Containers) backend(id string, up bool) error {
	container, err := c.lab.container(id)
	if err != nil {
		return err
	}
	if up {
		_, err = Docker("start", container)
		return err
	}
	c.t.Cleanup(func() { // for the next scenario
		if _, err := Docker("start", container); err != nil {
			c.t.Error(err)
		}
	})
	_, err = Docker("stop", "-t", "1", container)
	return err
}

// call connects from the client container of the POP's region, because the POP
// trusts PROXY headers from there.
func (c *Containers) call(p *POP, from netip.Prefix, n int) (who []string, err error) {
	region := p.Setting("EDGEPROXY_REGION")
	id, err := c.lab.container("client-" + region)
	if err != nil {
		return nil, err
	}
	out, err := Docker("exec", id, "/mock-backend", "-call", "pop-"+region+":8080", "-from", from.String(), "-n", fmt.Sprint(n))
	if err != nil {
		return nil, err
	}
	if who, err = backendIDs(out); err != nil {
		return who, err
	}
	if len(who) != n {
		return who, fmt.Errorf("%d answers, want %d", len(who), n)
	}
	return who, nil
}

func (c *Containers) visit(p *POP) error {
	v, err := p.DialBackend("")
	if err != nil {
		return err
	}
	defer v.Close()
	return v.Echo("hello")
}

func (c *Containers) disk(*POP, bool) error { return errors.New(c.Refuses("disk")) }
