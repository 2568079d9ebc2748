//go:build linux

package main

import (
	"fmt"
	"slices"
	"strings"
)

// key is what binds a client, in the words of each proxy.
type key struct {
	option     string // the value of --affinity-key
	sample     string // HAProxy's expression for it
	sampleType string // in a stick table
	balance    string // HAProxy's algorithm that hashes it
}

var (
	byAddress = key{option: "address", sample: "src", sampleType: "ip", balance: "source"}
	byRoom    = key{option: "query:room", sample: "url_param(room)", sampleType: "string len 64", balance: "url_param room"}
)

// target is one way to set up the proxies.
type target struct {
	name   string
	hasKey bool             // the service of a mesh has --affinity-key; the goals apply to it
	rules  func(key) string // returns the lines by which HAProxy chooses a server; nil for a mesh
}

var allTargets = []target{
	{name: "default"},
	{name: "key", hasKey: true},
	{name: "table", rules: func(k key) string {
		return fmt.Sprintf(" balance leastconn\n stick-table type %s size 100k expire 10m peers all\n stick on %s\n", k.sampleType, k.sample)
	}},
	{name: "hash", rules: func(k key) string { return fmt.Sprintf(" balance %s\n hash-type consistent\n", k.balance) }},
}

func (t target) isMesh() bool { return t.rules == nil }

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

// meshCommands returns the commands that set up a mesh.
func (t target) meshCommands(k key) []string {
	commands := []string{"service add web --mode tcp --http"}
	if t.hasKey {
		commands[0] += " --affinity-key " + k.option
	}
	for i := range backends {
		commands = append(commands, addBackendCommand(i))
	}
	return commands
}

func addBackendCommand(i int) string {
	return fmt.Sprintf("backend add %s --app web --region eu --pop= --addr %s", backendName(i), addr(backendPort, i))
}

const haproxyStart = `global
 nbthread 1
 maxconn 4000
 localpeer proxy-%d
 stats socket %s level admin
defaults
 mode http
 http-reuse always
 timeout connect 5s
 timeout client 1h
 timeout server 1h
peers all
`

// haproxyConfig also names the proxy and the backend that come later. Each proxy lists the servers from another one on,
// so that they break ties differently. The ids, which the hash uses, are the same everywhere.
func (t target) haproxyConfig(k key, proxy int) string {
	config := fmt.Sprintf(haproxyStart, proxy, addr(adminPort, proxy))
	for i := range proxies + 1 {
		config += fmt.Sprintf(" peer proxy-%d %s\n", i, addr(peerPort, i))
	}
	config += fmt.Sprintf("listen web\n bind %s\n%s", addr(proxyPort, proxy), t.rules(k))
	for i := range backends {
		config += serverLine((proxy+i)%backends, "")
	}
	return config + serverLine(backends, "disabled")
}

// serverLine has a high weight, which gives a server more points on the ring of the hash, and so evens out its share.
func serverLine(i int, options string) string {
	return fmt.Sprintf(" server %s %s id %d weight 100 %s\n", backendName(i), addr(backendPort, i), i+1, options)
}
