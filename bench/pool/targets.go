//go:build linux

package main

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"

	"github.com/edgeproxy/edgeproxy/bench/internal/hosts"
)

const (
	queueSeconds = 30  // how long a request may wait at any proxy
	goalLoad     = 0.7 // the load at which the goals apply
)

// target is one way to set up the proxies.
type target struct {
	name  string
	limit int // of the requests at each backend; 0: none

	affinity, strict bool                          // of a mesh
	layout           func(proxy, limit int) string // returns the end of an HAProxy's configuration; nil for a mesh

	baseline string  // the target to compare with, if any
	goal     float64 // the highest ratio of the mean wait to the baseline's
}

var allTargets = []target{
	{name: "default", affinity: true},
	{name: "balanced", baseline: "leastconn", goal: 0.4},
	{name: "hard", limit: 1, baseline: "spill", goal: 0.7},
	{name: "strict", limit: 1, strict: true},
	{name: "leastconn", layout: independentLayout},
	{name: "spill", limit: 1, layout: spillLayout},
	{name: "central", limit: 1, layout: centralLayout},
}

func targetNames() string {
	var names []string
	for _, t := range allTargets {
		names = append(names, t.name)
	}
	return strings.Join(names, ",")
}

// pickTargets returns the targets of a comma-separated list.
func pickTargets(names string) (picked []target, err error) {
	for name := range strings.SplitSeq(names, ",") {
		hasName := func(t target) bool { return t.name == name }
		i := slices.IndexFunc(allTargets, hasName)
		if i < 0 {
			return nil, fmt.Errorf("unknown target %q: want some of %s", name, targetNames())
		}
		if !slices.ContainsFunc(picked, hasName) {
			picked = append(picked, allTargets[i])
		}
	}
	return picked, nil
}

func (t target) isMesh() bool { return t.layout == nil }

// pops returns the POPs of a mesh. Each connects to the backends itself.
func (t target) pops(host *hosts.Host) (pops []hosts.POP) {
	for i := range proxies {
		pops = append(pops, hosts.POP{Name: fmt.Sprint("pop-", i), Host: host, Commands: []string{"healthcheck"}, Settings: []string{
			"APP=web", "LISTEN_ADDR=" + loopback(proxyPort+i), "CERT_DIR=",
			fmt.Sprint("BACKEND_WAIT_SECS=", queueSeconds), fmt.Sprint("STRICT_LIMITS=", t.strict),
		}})
	}
	service := "service add web --mode tcp --http"
	if !t.affinity {
		service += " --affinity-ttl 0"
	}
	pops[0].Commands = []string{service}
	for i := range backends {
		pops[0].Commands = append(pops[0].Commands,
			fmt.Sprintf("backend add web-%d --app web --region eu --pop= --addr %s --hard %d", i, loopback(backendPort+i), t.limit))
	}
	return pops
}

const haproxyStart = `global
 nbthread 1
 maxconn 2000
defaults
 mode http
 balance leastconn
 http-reuse always
 option abortonclose
 timeout connect 5s
 timeout client 1h
 timeout server 1h
 timeout queue %ds
listen web
 bind %s
`

func (t target) haproxyConfig(proxy int) string {
	return fmt.Sprintf(haproxyStart, queueSeconds, loopback(proxyPort+proxy)) + t.layout(proxy, t.limit)
}

// independentLayout balances over all backends. Each proxy has its own order, so that they break ties differently.
func independentLayout(proxy, limit int) (config string) {
	for _, i := range rand.New(rand.NewPCG(uint64(proxy), 0)).Perm(backends) {
		config += serverLine(backendPort+i, limit)
	}
	return config
}

// spillLayout gives each proxy its own backends. If they are full, it passes a request to a peer, which must keep it.
func spillLayout(proxy, limit int) string {
	const owned = backends / proxies
	config := fmt.Sprintf(" bind %s\n use_backend others if { dst_port %d } { be_conn(web) ge %d }\n", loopback(spillPort+proxy), proxyPort+proxy, owned*limit)
	for i := range owned {
		config += serverLine(backendPort+proxy*owned+i, limit)
	}
	config += "backend others\n"
	for i := 1; i < proxies; i++ {
		config += serverLine(spillPort+(proxy+i)%proxies, 0)
	}
	return config
}

// centralLayout passes all requests to the first proxy, which has the only queue.
func centralLayout(proxy, limit int) string {
	if proxy == 0 {
		return independentLayout(proxy, limit)
	}
	return serverLine(proxyPort, 0)
}

func serverLine(port, limit int) string {
	return fmt.Sprintf(" server at-%d %s maxconn %d\n", port, loopback(port), limit)
}
