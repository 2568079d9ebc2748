package lab

import (
	"bufio"
	"context"
	"fmt"
	"net"
	"sync"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/internal/testkit"
)

// TestCut checks that during a cut no data passes and no side gets an error, and that streams
// continue after it. Datagrams are lost.
func TestCut(t *testing.T) {
	var running sync.WaitGroup
	defer running.Wait()
	ctx, end := context.WithCancel(t.Context())
	defer end()
	tcp, udp := testkit.ListenTCPAndUDP(t)

	n := newNetwork(&running)
	n.setAddrs("us", tcp.Addr().String())
	relay := n.via(ctx, "sa")(tcp.Addr().String())
	if again := n.via(ctx, "sa")(tcp.Addr().String()); again != relay || relay == tcp.Addr().String() {
		t.Errorf("relays at %s and %s, want one", relay, again)
	}
	client, err := net.Dial("tcp", relay)
	if err != nil {
		t.Fatal(err)
	}
	defer client.Close()
	server, err := tcp.Accept()
	if err != nil {
		t.Fatal(err)
	}
	defer server.Close()
	lines := bufio.NewReader(server)
	passes := func(text string) {
		t.Helper()
		_ = server.SetReadDeadline(time.Now().Add(maxWait))
		if line, err := lines.ReadString('\n'); line != text+"\n" || err != nil {
			t.Errorf("%q, %v: want %q", line, err, text)
		}
	}
	fmt.Fprintln(client, "before")
	passes("before")

	for _, pop := range []string{"sa", "us"} { // either end of the link
		if !n.cut(pop) || n.cut(pop) || !n.isCut(pop) {
			t.Fatal("cut twice, or not at all")
		}
		fmt.Fprintln(client, "meanwhile")
		datagram, err := net.Dial("udp", relay)
		if err != nil {
			t.Fatal(err)
		}
		dropped := n.dropped.Load()
		fmt.Fprint(datagram, "lost")
		if _, err := waitUntil(ctx, maxWait, func() bool { return n.dropped.Load() > dropped }); err != nil {
			t.Fatal("the datagram was not dropped")
		}
		_ = server.SetReadDeadline(time.Now().Add(50 * time.Millisecond))
		if line, err := lines.ReadString('\n'); err == nil {
			t.Errorf("%q passed the cut", line)
		}
		if !n.heal(pop) || n.heal(pop) {
			t.Fatal("healed twice, or not at all")
		}
		passes("meanwhile")
		fmt.Fprint(datagram, "after")
		buf := make([]byte, 16)
		_ = udp.SetReadDeadline(time.Now().Add(maxWait))
		if n, _, err := udp.ReadFrom(buf); err != nil || string(buf[:n]) != "after" {
			t.Errorf("datagram %q, %v: want the one after the cut", buf[:n], err)
		}
		datagram.Close()
	}
	_ = client.Close()
	if _, err := lines.ReadByte(); err == nil {
		t.Error("the end did not pass")
	}
}
