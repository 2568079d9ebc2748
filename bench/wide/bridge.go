//go:build linux

package main

import (
	"fmt"
	"os"

	"github.com/edgeproxy/edgeproxy/bench/internal/hosts"
)

// The POPs of a mesh listen at the same addresses, so each needs a network namespace. The app and the clients are at bridgeIP.
const bridgeIP = "10.8.0.254"

// startBridge gives the round a new host with a bridge for its further targets.
func (r *round) startBridge() (err error) {
	if r.host, err = startHost(); err != nil {
		return err
	}
	r.hasBridge = true
	return r.host.Shell("ip link add hub type bridge; ip addr add " + bridgeIP + "/24 dev hub; ip link set hub up")
}

// moveToOwnHost gives the target a namespace with the nth address of the bridge's network.
func (t *target) moveToOwnHost(n int) (err error) {
	t.ip = fmt.Sprint("10.8.0.", n)
	if t.host, err = hosts.New(t.ip); err != nil {
		return err
	}
	var namespace *os.File
	err = t.host.Do(func() (err error) {
		namespace, err = os.Open("/proc/thread-self/ns/net")
		return err
	})
	if err != nil {
		return err
	}
	defer namespace.Close()
	const connect = "ip link add port%d up master hub type veth peer name eth0 netns /proc/%d/fd/%d"
	if err := t.round.host.Shell(fmt.Sprintf(connect, n, os.Getpid(), namespace.Fd())); err != nil {
		return err
	}
	return t.host.Shell("ip addr add " + t.ip + "/24 dev eth0; ip link set eth0 up")
}
