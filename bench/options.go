//go:build linux

package main

import (
	"bytes"
	"context"
	"fmt"
	"net/netip"
	"os/exec"
	"slices"
)

// serviceOptions has the targets that are edgeproxy with one more option, and the only measures in which they take part.
var serviceOptions = map[string]struct{ flags, measures []string }{
	edgeproxyRetry:     {[]string{"--retry"}, []string{"outliers", "pair1", "pair2"}},
	edgeproxyStateless: {[]string{"--stateless"}, []string{"outliers", "pair1", "pair2"}},
	edgeproxyQueue:     {[]string{"--queue-timeout", "1s"}, []string{"overload"}},
	edgeproxyMatch:     {matchFlags(), []string{"pair1", "pair2"}},
}

// matchFlags returns 16 rules that no request meets, so that each request is compared with all.
func matchFlags() []string {
	flags := []string{"--to", "bench=100,next=0", "--match", "next if method PUT"}
	for i := range 15 {
		kind := []string{"header", "header", "cookie"}[i%3]
		flags = append(flags, "--match", fmt.Sprintf("next if %s X-Canary-%d=1", kind, i))
	}
	return flags
}

// withOption returns the arguments of "service set" with the target's option, if it has one.
func (t *target) withOption(args ...string) []string {
	return append(args, serviceOptions[t.name].flags...)
}

// participants returns the instances that take part in m.
func (m measure) participants(ins []*instance) []*instance {
	return slices.DeleteFunc(slices.Clone(ins), func(in *instance) bool {
		option, hasOption := serviceOptions[in.name]
		return hasOption && !slices.Contains(option.measures, m.name)
	})
}

// addOptionTwins adds the twins that the measures of options need, unless the release of bin lacks the flag.
func (t *target) addOptionTwins(ctx context.Context, bin, flag string) {
	if help, _ := exec.CommandContext(ctx, bin, "service", "add", "--help=all").Output(); bytes.Contains(help, []byte(flag+" ")) {
		t.addPairAndQueueTwins(bin)
	}
}

func (t *target) addPairAndQueueTwins(bin string) {
	t.addServiceTwin(layerPair, bin, t.withOption("--http", "--host", siteName)...)
	t.twins[layerQueue] = &target{name: t.name, program: bin}
}

// appSecondIP has the web app as a second backend, at the port of the first.
var appSecondIP = netip.AddrFrom4([4]byte{127, 19, 0, 3})

// pairMeasures show what --retry costs while nothing fails. With one backend, it would have nothing to do.
func pairMeasures() []measure {
	return []measure{
		h2loadMeasure("pair1", "HTTPS requests with two backends, HTTP/1.1", layerPair, h2loadJob{"/products/1", []string{"--h1"}}),
		h2loadMeasure("pair2", "HTTPS requests with two backends, HTTP/2", layerPair, h2loadJob{"/products/1", []string{"--npn-list=h2"}}),
	}
}
