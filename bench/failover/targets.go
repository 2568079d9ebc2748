//go:build linux

package main

import (
	"fmt"
	"time"

	"github.com/edgeproxy/edgeproxy/bench/internal/hosts"
)

// target is one way to set up the proxies.
type target struct {
	name                   string
	isHAProxy, hasAffinity bool
}

func (t target) String() string { return t.name }

var allTargets = []target{
	{name: "default", hasAffinity: true},
	{name: "balanced"},
	{name: "haproxy-sticky", isHAProxy: true, hasAffinity: true},
	{name: "haproxy", isHAProxy: true},
}

// pops returns the POPs of a site. Its services have all defaults, except perhaps for affinity.
func (s *site) pops() []hosts.POP {
	var pops []hosts.POP
	for i, host := range s.proxyHosts() {
		pops = append(pops, hosts.POP{Name: fmt.Sprint("pop-", i), Host: host, Settings: []string{"CERT_DIR="}, Commands: []string{"healthcheck"}})
	}
	last := &pops[len(pops)-1]
	for _, mode := range modes {
		service := fmt.Sprintf("service add %s --mode tcp --listen :%d", mode.name, mode.port)
		if mode.name == "http" {
			service += " --http"
		}
		if !s.target.hasAffinity {
			service += " --affinity-ttl 0"
		}
		last.Commands = append(last.Commands, service)
		for i, b := range s.backends {
			pop := ""
			if s.row.isCarried {
				pop = pops[1+i].Name
			}
			last.Commands = append(last.Commands, fmt.Sprintf("backend add %[1]s-%d --app %[1]s --region eu --pop=%[3]s --addr %s", mode.name, i, pop, b.addr))
		}
	}
	return pops
}

// haproxyStart has the tuning: short timeouts, quick checks, and an end for connections that the kernel cannot deliver to.
const haproxyStart = `global
 nbthread 1
 maxconn 2000
defaults
 balance leastconn
 timeout client 1m
 timeout server 1s
 timeout connect %[1]dms
 timeout check %[2]dms
 retries 3
 option redispatch 1
 option httpchk
 default-server check inter 500ms fastinter 100ms fall 2 observe layer4 error-limit 1 on-error sudden-death tcp-ut %[1]dms
`

const (
	haproxyRepeats = " http-reuse always\n retry-on conn-failure empty-response response-timeout\n http-request disable-l7-retry if METH_POST\n"
	haproxySticks  = " stick-table type ip size 10k expire 10m\n stick on src\n"
)

// haproxyConfig returns the configuration for a host. The first one has the clients, and the others carry a backend.
func (s *site) haproxyConfig(host int) string {
	connect, check := 100*time.Millisecond+2*s.apart, 300*time.Millisecond+3*s.apart
	config := fmt.Sprintf(haproxyStart, connect.Milliseconds(), check.Milliseconds())
	for _, mode := range modes {
		config += fmt.Sprintf("listen %[1]s\n mode %[1]s\n bind :%d\n", mode.name, mode.port)
		if mode.name == "http" {
			config += haproxyRepeats
		}
		if s.target.hasAffinity {
			config += haproxySticks
		}
		for i, b := range s.backends {
			switch {
			case host == 0 && s.row.isCarried:
				config += fmt.Sprintf(" server s%d %s:%d\n", i, b.host.Addr, mode.port)
			case host == 0 || host == 1+i:
				config += fmt.Sprintf(" server s%d %s\n", i, b.addr)
			}
		}
	}
	return config
}
