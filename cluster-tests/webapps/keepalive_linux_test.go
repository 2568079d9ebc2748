//go:build slow

package webapps

import (
	"io"
	"net"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/cluster-tests/internal/harness"
	"github.com/edgeproxy/edgeproxy/internal/testkit/needs"
)

// TestPausesBetweenPosts: no POST fails because a distant server closes an idle connection while the
// request is on its way. gunicorn closes it after 2 to 3 s, and Node after 5 to 6 s.
func TestPausesBetweenPosts(t *testing.T) {
	needs.Declare(t, needs.Stopwatch, needs.Root, needsDjango, needsNode)
	s := startSite(t, 1)
	s.serve("shop", farAway(t, startDjango(t, "2")))
	s.serve("www", farAway(t, startNode(t, "www").addr))

	client := s.client()
	var all sync.WaitGroup
	for url, pauses := range map[string][]time.Duration{
		"https://shop.example.com/": {0, 900, 990, 1010, 1850, 1950, 2050, 2850, 2950, 3050},
		"https://www.example.com/":  {0, 900, 1000, 4850, 4950, 5100, 5850, 5950},
	} {
		all.Go(func() {
			var previous time.Time // when the last POST began
			for _, pause := range pauses {
				<-time.After(pause * time.Millisecond)
				began := time.Now()
				_, err := fetch(client, "POST", url, "an order")
				// A POP keeps a connection for a second less than gunicorn. A stall of the machine can use that up.
				delay := time.Since(previous) - pause*time.Millisecond
				stalled := strings.Contains(url, "shop") && pause > 0 && pause < 1000 && delay > time.Second
				if err != nil && stalled && !needs.IsTimed(t) {
					t.Logf("%s after %d ms and a delay of %s: %v", url, pause, delay, err)
				} else if err != nil {
					t.Errorf("%s after %d ms: %v", url, pause, err)
				}
				previous = began
			}
		})
	}
	all.Wait()
}

// farAway returns an address at which a server is a round trip of 100 ms away.
func farAway(t *testing.T, addr string) string {
	return harness.StartHandler(t, func(near *net.TCPConn) {
		far, err := net.Dial("tcp", addr)
		if err != nil {
			return
		}
		var both sync.WaitGroup
		both.Go(func() { copyLate(far, near) })
		both.Go(func() { copyLate(near, far) })
		both.Wait()
	}).String()
}

// copyLate passes on data, and the end of the connection, 50 ms after it has read them.
func copyLate(to io.WriteCloser, from io.Reader) {
	defer to.Close()
	buf := make([]byte, 32<<10)
	for {
		n, err := from.Read(buf)
		<-time.After(50 * time.Millisecond)
		if _, writeErr := to.Write(buf[:n]); err != nil || writeErr != nil {
			return
		}
	}
}
