//go:build linux

package main

import (
	"fmt"
	"slices"
	"strings"
	"time"
)

// setup is the proxies and backends of each farm, and their visitors.
type setup struct {
	name                       string
	proxies, backends, workers int           // workers of each backend; each proxy has an equal part of the backends beside it
	regions                    []string      // of each proxy; nil: all are in one
	apart                      time.Duration // the round trip between two proxies; 0: they share a host
	sideApps                   int           // further apps of a mesh, with a light load

	minWork time.Duration // of a request; the longest takes ten times as long
	load    float64       // share of the workers' time that the requests need
	atFirst float64       // share of the requests that come to the first proxy; chance spreads the others over all
	hasCut  bool          // see cutTimes

	window  time.Duration // length of a trace
	targets string

	regionalGoal float64 // the goal of the targets with regional queues; 0: none
}

const (
	shortWork, jobWork = 20 * time.Millisecond, 300 * time.Millisecond
	nearTargets        = "default,balanced,hard,strict,leastconn,spill,central"
	farTargets         = "balanced,hard,regional,regional-get,regional-pairs,spill,central"
	farApart           = 150 * time.Millisecond
)

var allSetups = []setup{
	{name: "near", proxies: 4, backends: 8, workers: 1, minWork: jobWork, load: goalLoad, window: 90 * time.Second, targets: nearTargets},
	{name: "apps", proxies: 4, backends: 8, workers: 1, apart: time.Millisecond, sideApps: 39, minWork: jobWork, load: goalLoad, window: 90 * time.Second, targets: "hard,spill,central"},
	farSetup(setup{name: "far", minWork: shortWork, load: 0.65, window: 40 * time.Second, regionalGoal: 1.2}),
	farSetup(setup{name: "far-hot", minWork: shortWork, load: 0.47, atFirst: 0.68, window: 40 * time.Second, regionalGoal: 1.2}), // 110, 15 and 15 %
	farSetup(setup{name: "far-jobs", minWork: jobWork, load: goalLoad, window: 90 * time.Second, regionalGoal: 1.1}),
	farSetup(setup{name: "far-jobs-hot", minWork: jobWork, load: 0.667, atFirst: 0.55, window: 90 * time.Second, regionalGoal: 1.1}), // 140, 30 and 30 %
	farSetup(setup{name: "cut", minWork: jobWork, load: goalLoad, hasCut: true, window: 50 * time.Second}),
}

// farSetup completes a setup with three regions, which each have a proxy and a backend.
func farSetup(s setup) setup {
	s.proxies, s.backends, s.workers, s.targets = 3, 3, 4, farTargets
	s.regions, s.apart = []string{"eu", "us", "ap"}, farApart
	return s
}

func setupNames() string {
	var names []string
	for _, s := range allSetups {
		names = append(names, s.name)
	}
	return strings.Join(names, ", ")
}

func pickSetup(name string) (setup, error) {
	i := slices.IndexFunc(allSetups, func(s setup) bool { return s.name == name })
	if i < 0 {
		return setup{}, fmt.Errorf("unknown setup %q: want one of %s", name, setupNames())
	}
	return allSetups[i], nil
}

// goal returns the highest ratio of a target's mean wait to its baseline's, or 0 if it has no goal in this setup.
func (s setup) goal(t target) float64 {
	standard, _ := pickSetup(s.name)
	switch {
	case s.load != standard.load || s.apart != standard.apart:
		return 0
	case t.regional && s.regionalGoal > 0:
		return max(s.regionalGoal, t.goal)
	case !t.regional && s.name == "near":
		return t.goal
	}
	return 0
}

// cutTimes returns when the first proxy is cut off from the others, and when the lines heal: 10 and 30 s in a trace of 50.
func (s setup) cutTimes() (from, to time.Duration) { return s.window / 5, 3 * s.window / 5 }

// owner returns the proxy beside which a backend stands.
func (s setup) owner(backend int) int { return backend * s.proxies / s.backends }

func (s setup) regionOf(proxy int) string {
	if s.regions == nil {
		return "eu"
	}
	return s.regions[proxy]
}

// hostAddr returns the address of a proxy's host.
func (s setup) hostAddr(proxy int) string {
	if s.apart == 0 {
		return "127.0.0.1"
	}
	return fmt.Sprint("192.0.2.", 1+proxy)
}

// addr returns the address of a proxy at one of its ports, such as proxyPort.
func (s setup) addr(port, proxy int) string { return fmt.Sprint(s.hostAddr(proxy), ":", port+proxy) }

func (s setup) backendAddr(i int) string {
	return fmt.Sprint(s.hostAddr(s.owner(i)), ":", backendPort+i)
}
