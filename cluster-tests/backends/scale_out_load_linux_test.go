package backends

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"strings"
	"sync"

	"github.com/edgeproxy/edgeproxy/cluster-tests/internal/harness"
	"github.com/edgeproxy/edgeproxy/internal/mockbackend"
)

const (
	guideLimit    = 4              // --hard in the guide
	allowedPeak   = guideLimit + 1 // the manual's "a few per cent more", rounded up
	clientsPerPOP = 6              // those of three POPs exceed allowedPeak at three replicas
	enoughServed  = 20             // requests at each replica in each step
)

// replicaLoad sends slow GET requests to the app of the guide on scaling out. A request that fails,
// or finds its replica above the limit, fails the test.
type replicaLoad struct {
	stage *composeStage

	mu     sync.Mutex
	served map[string]int // by host name of the replica
	peak   int64          // requests in flight at one replica
}

func newReplicaLoad(s *composeStage) *replicaLoad {
	return &replicaLoad{stage: s, served: map[string]int{}}
}

// startAt starts clients at a POP's container. stop waits for their last responses, and is safe to call twice.
func (l *replicaLoad) startAt(container string) (stop func()) {
	url := l.stage.url + ":" + l.stage.portOf(container) + "/api/slow"
	ctx, cancel := context.WithCancel(l.stage.t.Context())
	var clients sync.WaitGroup
	for range clientsPerPOP {
		clients.Go(func() {
			for ctx.Err() == nil {
				if err := l.get(url); err != nil {
					l.stage.t.Errorf("at the POP %.12s: %v", container, err)
					return
				}
			}
		})
	}
	return func() { cancel(); clients.Wait() }
}

// get uses a new connection, because Go repeats a GET that fails on a pooled one.
func (l *replicaLoad) get(url string) error {
	client := http.Client{Timeout: harness.WaitTimeout, Transport: &http.Transport{DisableKeepAlives: true}}
	response, err := client.Get(url)
	if err != nil {
		return err
	}
	defer response.Body.Close()
	var replica mockbackend.Slow
	if body, err := io.ReadAll(response.Body); err != nil || json.Unmarshal(body, &replica) != nil {
		return fmt.Errorf("%s: %.300s, %v", response.Status, body, err)
	}
	if replica.InFlight > allowedPeak {
		return fmt.Errorf("the replica %s has %d requests, with a limit of %d", replica.Hostname, replica.InFlight, guideLimit)
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.served[replica.Hostname]++
	l.peak = max(l.peak, replica.InFlight)
	return nil
}

// expectReplicas checks that the app has n containers, and waits until each has served further requests.
func (l *replicaLoad) expectReplicas(n int) {
	t := l.stage.t
	t.Helper()
	l.mu.Lock()
	clear(l.served)
	l.mu.Unlock()
	hosts := strings.Fields(l.stage.run("docker ps -q --filter ancestor=my-app")) // a container's short id is its host name
	if len(hosts) != n {
		t.Fatalf("the app has %d containers, want %d", len(hosts), n)
	}
	harness.Eventually(t, harness.StartupTimeout, func() error {
		l.mu.Lock()
		defer l.mu.Unlock()
		for _, host := range hosts {
			if l.served[host] < enoughServed {
				return fmt.Errorf("the replica %s gets too few requests: %v", host, l.served)
			}
		}
		t.Logf("%d replicas have served %v; the peak so far is %d", n, l.served, l.peak)
		return nil
	})
}
