//go:build slow

package networks

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/cluster-tests/internal/harness"
	"github.com/edgeproxy/edgeproxy/internal/testkit/needs"
)

const (
	kubeGuide  = "guides/kubernetes.md"
	inFirstPod = "kubectl exec edgeproxy-0 -- /edgeproxy "
)

// TestKubernetes runs the guide's commands in pods of the manifests. The pods scale, restart with each other's
// addresses and lose volumes. No request fails, and only the loss of all volumes needs a command.
func TestKubernetes(t *testing.T) {
	needs.Declare(t, needs.Root, needs.Debian("nftables", "procps"))
	c := newKubeClusters(t, "one-cluster.yaml", "eu")[0]
	c.startApp()
	c.startAll(0)
	c.awaitReady()
	c.awaitMesh(3)
	c.runSection("Publish a Deployment")
	c.awaitAppOf("eu")
	c.expectMetrics()

	stopClients := c.startClients()
	c.start(3, 3)
	c.awaitReady()
	c.awaitMesh(4)
	c.stop(3)
	c.run("rm -r edgeproxy-3")
	c.rollOut()
	c.stop(0)
	c.run("rm -r edgeproxy-0")
	c.start(0, 0)
	c.awaitReady()
	c.awaitMesh(3)
	c.run(inFirstPod + "service set web --max-connections 900 --wait 60s") // waits for no former POP
	stopClients()

	c.stop(0, 1, 2)
	c.startAll(2)
	c.awaitReady()
	c.awaitMesh(3)
	c.awaitAppOf("eu")
	c.expectRestore()
}

// TestKubernetesRegions: two clusters with one pod range serve each other's clients, also while the far pods restart.
func TestKubernetesRegions(t *testing.T) {
	needs.Declare(t, needs.Root, needs.Debian("nftables", "procps"))
	clusters := newKubeClusters(t, "regions.yaml", "eu", "us")
	eu, us := clusters[0], clusters[1]
	stopAppOfEU := eu.startApp()
	eu.startAll(0)
	us.startAll(0)
	eu.awaitMesh(6)
	eu.runSection("One cluster in each region")
	for _, c := range clusters {
		c.awaitReady()
		c.awaitAppOf("eu")
	}

	stopClients := us.startClients()
	eu.rollOut()
	stopClients()

	us.startApp()
	us.awaitAppOf("us")
	eu.awaitAppOf("eu")
	stopAppOfEU()
	eu.awaitAppOf("us")
}

func (c *kubeCluster) runSection(heading string) {
	c.t.Helper()
	for _, step := range harness.ReadSteps(c.t, kubeGuide, heading) {
		c.run(step.Command)
	}
}

// rollOut restarts the pods of startAll(0) one by one. Each gets the address that the one before has given up.
func (c *kubeCluster) rollOut() {
	c.t.Helper()
	for i := c.manifests.replicas() - 1; i >= 0; i-- {
		c.stop(i)
		c.start(i, i+1)
		c.awaitReady()
	}
}

// awaitMesh waits until the first pod has the keys of exactly this many POPs.
func (c *kubeCluster) awaitMesh(size int) {
	c.t.Helper()
	harness.Eventually(c.t, harness.WaitTimeout, func() error {
		out, err := c.try(inFirstPod + `query "SELECT count(*) || ' POPs' AS size FROM pop_keys"`)
		if !strings.Contains(out, fmt.Sprint(size, " POPs")) {
			return fmt.Errorf("want %d POPs, got %s, %v", size, out, err)
		}
		return nil
	})
}

func (c *kubeCluster) visit(p *kubePod) (string, error) { return c.get("https://"+podAddr(p.node), "") }

// awaitAppOf waits until each pod has served from both replicas in a region.
func (c *kubeCluster) awaitAppOf(region string) {
	c.t.Helper()
	for _, p := range c.pods() {
		missing := []string{region + "-0", region + "-1"}
		harness.Eventually(c.t, harness.WaitTimeout, func() error {
			replica, err := c.visit(p)
			if missing = slices.DeleteFunc(missing, func(s string) bool { return s == replica }); len(missing) > 0 {
				return fmt.Errorf("node %d of %s has not served from %v; last response: %q, %v", p.node, c.region, missing, replica, err)
			}
			return nil
		})
	}
}

// startClients sends requests to all ready pods. None may fail.
func (c *kubeCluster) startClients() (stop func()) {
	ctx, cancel := context.WithCancel(c.t.Context())
	var clients sync.WaitGroup
	clients.Go(func() {
		for harness.WaitUntil(ctx, time.Now().Add(100*time.Millisecond)) {
			c.visitReadyPods()
		}
	})
	c.t.Cleanup(clients.Wait)
	return func() {
		cancel()
		clients.Wait()
	}
}

func (c *kubeCluster) visitReadyPods() {
	c.requests.Lock()
	defer c.requests.Unlock()
	for _, p := range c.pods() {
		if !p.ready.Load() {
			continue
		}
		if _, err := c.visit(p); err != nil {
			c.t.Errorf("a request failed at %s: %v", time.Now().Format(time.StampMilli), err)
		}
	}
}

func (c *kubeCluster) expectMetrics() {
	c.t.Helper()
	c.runSection("Scrape the metrics")
	token := c.run("cat edgeproxy-token")
	for _, p := range c.pods() {
		harness.Eventually(c.t, harness.WaitTimeout, func() error {
			_, err := c.get("http://"+podAddr(p.node)+":8180/metrics", token)
			return err
		})
	}
}

// expectRestore deletes all volumes between the guide's backup and its restore.
func (c *kubeCluster) expectRestore() {
	c.t.Helper()
	steps := harness.ReadSteps(c.t, kubeGuide, "Back up and restore")
	c.run(steps[0].Command)
	c.stop(0, 1, 2)
	c.run("rm -r edgeproxy-[012]")
	c.startAll(0)
	c.awaitReady()
	c.run(steps[1].Command)
	c.awaitAppOf("eu")
}
