//go:build slow

package webapps

import (
	"fmt"
	"net"
	"os/exec"
	"strings"
	"testing"

	"github.com/edgeproxy/edgeproxy/cluster-tests/internal/harness"
	"github.com/edgeproxy/edgeproxy/internal/testkit/needs"
)

const roomsGuide = "guides/rooms.md"

// TestRoomsGuide keeps the members of Socket.IO rooms together at three POPs, through the loss of one and a scale-out.
func TestRoomsGuide(t *testing.T) {
	needs.Declare(t, needs.Root, needs.Debian("iproute2", "nftables", "python3-aiohttp", "python3-socketio"))
	m := newJobMesh(t)
	var addrs []string // each of the guide, and then the real one
	var logs []*harness.LogBuffer
	for _, inGuide := range []string{"10.0.0.11:3000", "10.0.0.12:3000", "10.0.0.13:3000"} {
		_, port, _ := net.SplitHostPort(harness.FreeAddress(t))
		addr := net.JoinHostPort(m.network.HostAddr(), port)
		_, log := startApp(t, addr, python, "-c", harness.ReadBlock(t, roomsGuide, "python"), m.network.HostAddr(), port)
		addrs, logs = append(addrs, inGuide, addr), append(logs, log)
	}
	follow := func(section string) {
		steps := harness.ReadSteps(t, roomsGuide, section)
		for i := range steps {
			steps[i].Command = strings.NewReplacer(addrs...).Replace(steps[i].Command)
		}
		m.follow(steps)
	}
	meet := startMembers(t)

	follow("Add the service")
	for _, host := range m.hosts {
		harness.WaitForListener(t, host+":8000")
	}
	meet("start", 12, m.hosts)
	follow("Find a room")
	if keys := m.pops[2].Metric(t, "edgeproxy_affinity_keys", `app="chat"`); keys != 12 {
		t.Errorf("the metric counts %v keys, want 12", keys)
	}

	m.pops[2].Kill(t)
	meet("loss", 12, m.hosts[:2])

	follow("Add a server")
	harness.WaitForStateOnAll(t, harness.WaitTimeout, m.pops[:2], "chat-3", "up")
	meet("old", 12, m.hosts[:2])
	if logs[2].CheckLine("joined") == nil {
		t.Errorf("an old room has reached the new server:\n%s", logs[2])
	}
	meet("new", 24, m.hosts[:2])
	for _, log := range logs {
		m.pops[0].WaitFor(t, func() error { return log.CheckLine("joined") })
	}
}

// startMembers starts the clients. meet adds a member to each room at each host, and fails unless all members hear the newest.
func startMembers(t *testing.T) (meet func(step string, rooms int, hosts []string)) {
	cmd := exec.Command(python, "-B", "testdata/members.py")
	input, err := cmd.StdinPipe()
	if err != nil {
		t.Fatal(err)
	}
	log := harness.StartServer(t, cmd)
	return func(step string, rooms int, hosts []string) {
		t.Helper()
		if _, err := fmt.Fprintln(input, step, rooms, strings.Join(hosts, ":8000 ")+":8000"); err != nil {
			t.Fatal(err)
		}
		harness.Eventually(t, 2*harness.WaitTimeout, func() error { return log.CheckLine(step + " ended:") })
		if log.CheckLine(step+" ended: all have heard it") != nil {
			t.Fatalf("the members report:\n%s", log)
		}
	}
}
