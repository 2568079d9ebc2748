//go:build linux

package main

import (
	"fmt"
	"math/rand/v2"
	"net/http"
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
	name      string
	isLimited bool // a backend gets no more requests than it has workers

	affinity, strict, regional bool // of a mesh
	hasPairs                   bool // each POP has a second one on its host, which takes half of its visitors
	getsReads                  bool // the requests are GETs, and not POSTs

	layout     func(t target, s setup, proxy int) string // returns the end of an HAProxy's configuration; nil for a mesh
	spillAfter int                                       // see spillLayout

	baseline string  // the target to compare with, if any
	goal     float64 // the highest ratio of the mean wait to the baseline's; see setup.goal
}

// spillThresholds are the values of spillAfter that are measured side by side. The best one counts.
var spillThresholds = []int{0, 1, 2, 3, 4, 6, 8, 16}

var allTargets = []target{
	{name: "default", affinity: true},
	{name: "balanced", baseline: "leastconn", goal: 0.4},
	{name: "hard", isLimited: true, baseline: "spill", goal: 0.7},
	{name: "strict", isLimited: true, strict: true},
	{name: "regional", isLimited: true, regional: true, baseline: "spill"},
	{name: "regional-get", isLimited: true, regional: true, getsReads: true, baseline: "spill"},
	{name: "regional-pairs", isLimited: true, regional: true, hasPairs: true, baseline: "spill", goal: 1.25},
	{name: "leastconn", layout: independentLayout},
	{name: "spill", isLimited: true, layout: spillLayout},
	{name: "central", isLimited: true, layout: centralLayout},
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

// limit returns the number of requests that a backend may have, or 0 for any.
func (t target) limit(s setup) int {
	if t.isLimited {
		return s.workers
	}
	return 0
}

// ports returns the first port of each set of proxies. A set has one proxy for each of the setup's.
func (t target) ports() []int {
	if t.hasPairs {
		return []int{proxyPort, pairPort}
	}
	return []int{proxyPort}
}

// addrFor returns the address to which a request's visitor connects.
func (t target) addrFor(s setup, r request) string {
	ports := t.ports()
	return s.addr(ports[int(r.visitor.As4()[3])%len(ports)], r.proxy)
}

func (t target) method() string {
	if t.getsReads {
		return http.MethodGet
	}
	return http.MethodPost
}

// pops returns the POPs of a mesh. Each connects to the backends itself.
func (t target) pops(s setup, at []*hosts.Host) (pops []hosts.POP) {
	for _, port := range t.ports() {
		for i, host := range at {
			pops = append(pops, hosts.POP{Name: fmt.Sprint("pop-", len(pops)), Host: host, Commands: []string{"healthcheck"}, Settings: []string{
				"APP=web", "LISTEN_ADDR=" + s.addr(port, i), "CERT_DIR=", "REGION=" + s.regionOf(i),
				fmt.Sprint("BACKEND_WAIT_SECS=", queueSeconds), fmt.Sprint("STRICT_LIMITS=", t.strict),
			}})
		}
	}
	commands := []string{"service add web --mode tcp --http"}
	if !t.affinity {
		commands[0] += " --affinity-ttl 0 --retry" // --stateless, in the words that a build of -before knows too
	}
	if t.regional {
		commands[0] += " --regional-queues"
	}
	for i := range s.backends {
		commands = append(commands,
			fmt.Sprintf("backend add web-%d --app web --region %s --pop= --addr %s --hard %d", i, s.regionOf(s.owner(i)), s.backendAddr(i), t.limit(s)))
	}
	for i := range s.sideApps { // without affinity, because reports have rates only for clients that are not bound
		commands = append(commands, fmt.Sprintf("service add side-%d --mode tcp --http --affinity-ttl 0 --listen :%d", i, sidePort+i),
			fmt.Sprintf("backend add side-%[1]d --app side-%[1]d --region eu --pop= --addr %s", i, s.backendAddr(i%s.backends)))
	}
	pops[0].Commands = commands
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
%slisten web
 bind %s
`

// farStart lets HAProxy leave a server behind a cut line.
const farStart = ` timeout connect 2s
 option redispatch 1
 option allbackups
 default-server check inter 1s on-marked-down shutdown-sessions
`

func (t target) haproxyConfig(s setup, proxy int) string {
	var farOptions string
	if s.regions != nil {
		farOptions = farStart
	}
	return fmt.Sprintf(haproxyStart, queueSeconds, farOptions, s.addr(proxyPort, proxy)) + t.layout(t, s, proxy)
}

// independentLayout balances over all backends. Each proxy has its own order, so that they break ties differently.
func independentLayout(t target, s setup, proxy int) (config string) {
	for _, i := range rand.New(rand.NewPCG(uint64(proxy), 0)).Perm(s.backends) {
		config += serverLine(s.backendAddr(i), t.limit(s), "")
	}
	return config
}

// spillLayout gives each proxy its own backends. If they are full and spillAfter requests wait, it passes a request to
// a peer, which must keep it.
func spillLayout(t target, s setup, proxy int) string {
	const rule = " bind %s\n use_backend others if { dst_port %d } { be_conn(web) ge %d } { nbsrv(others) gt 0 }\n"
	config := fmt.Sprintf(rule, s.addr(spillPort, proxy), proxyPort+proxy, s.backends/s.proxies*s.workers+t.spillAfter)
	config += ownServers(s, proxy, "") + "backend others\n"
	for i := 1; i < s.proxies; i++ {
		config += serverLine(s.addr(spillPort, (proxy+i)%s.proxies), 0, "")
	}
	return config
}

// centralLayout passes all requests to the first proxy, which has the only queue. Between regions, that one fills its own
// backends first, and the others use theirs while they cannot reach it.
func centralLayout(t target, s setup, proxy int) string {
	switch isFar := s.regions != nil; {
	case proxy > 0 && isFar:
		return serverLine(s.addr(proxyPort, 0), 0, "") + ownServers(s, proxy, "backup")
	case proxy > 0:
		return serverLine(s.addr(proxyPort, 0), 0, "")
	case !isFar:
		return independentLayout(t, s, proxy)
	}
	config := " balance first\n"
	for owner := range s.proxies {
		config += ownServers(s, owner, "")
	}
	return config
}

// ownServers returns the lines for the backends beside a proxy.
func ownServers(s setup, proxy int, options string) (config string) {
	for i := range s.backends {
		if s.owner(i) == proxy {
			config += serverLine(s.backendAddr(i), s.workers, options)
		}
	}
	return config
}

func serverLine(addr string, limit int, options string) string {
	return fmt.Sprintf(" server at-%[1]s %[1]s maxconn %d %s\n", addr, limit, options)
}
