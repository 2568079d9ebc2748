//go:build slow

package networks

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"

	"github.com/edgeproxy/edgeproxy/cluster-tests/internal/harness"
	"github.com/edgeproxy/edgeproxy/internal/testkit/needs"
)

// kubeCluster does to real POPs what Kubernetes does to the pods of the manifests. It is a model, not a cluster.
type kubeCluster struct {
	t         *testing.T
	manifests manifests
	region    string
	network   *harness.Network // connects the nodes of all clusters
	index     int              // in network
	dir       string           // has the program, the Secret's files, and each pod's root directory

	running  [kubeNodes]atomic.Pointer[kubePod] // by ordinal
	requests sync.Mutex                         // held while the load balancer has a request
}

type kubePod struct {
	node    int
	process *os.Process
	ready   atomic.Bool // the load balancer uses it
}

// newKubeClusters returns a cluster without pods for each region. All have the same Secret.
func newKubeClusters(t *testing.T, file string, regions ...string) (clusters []*kubeCluster) {
	_, network := harness.PlanNetMesh(t, len(regions))
	key, token := harness.NewKey(), harness.NewKey()
	for i, region := range regions {
		c := &kubeCluster{t: t, manifests: readManifests(t, file, region), region: region, network: network, index: i, dir: t.TempDir()}
		harness.BuildStatic(t, c.dir, "edgeproxy")
		c.run(fmt.Sprintf("echo %s >cluster.key; echo %s >api.token", key, token))
		c.startNetwork()
		for range c.manifests.replicas() {
			needs.CountPOP(t)
		}
		clusters = append(clusters, c)
	}
	return clusters
}

// kubectlExec defines "kubectl exec [-i] POD -- COMMAND" for a shell.
const kubectlExec = `kubectl() { if [ "$2" = -i ]; then sh "$3.exec" "${@:5}"; else sh "$2.exec" "${@:4}" </dev/null; fi; }`

// try runs a shell script in c.dir, and returns its output.
func (c *kubeCluster) try(script string) (string, error) {
	return harness.RunTool(2*harness.WaitTimeout, "", "env", "-C", c.dir, "bash", "-ec", kubectlExec+"\n"+script)
}

func (c *kubeCluster) run(script string) string {
	c.t.Helper()
	out, err := c.try(script)
	if err != nil {
		c.t.Fatalf("%v\n%s", err, out)
	}
	return out
}

func (c *kubeCluster) pods() (pods []*kubePod) {
	for i := range c.running {
		if p := c.running[i].Load(); p != nil {
			pods = append(pods, p)
		}
	}
	return pods
}

func podName(ordinal int) string { return fmt.Sprint("edgeproxy-", ordinal) }

// prepareRoot makes the root directory of a pod: the image and the volumes. The pod can write only to its volume.
func (c *kubeCluster) prepareRoot(name string) {
	pod := c.manifests.pod()
	c.run(fmt.Sprintf(`root=%s; data=$root%s secrets=$root%s group=%d mode=%o
		umask 022; mkdir -p $root/{etc,proc} $data/lost+found $secrets
		ln -f edgeproxy $root
		printf 'search %s svc.cluster.local cluster.local\nnameserver %s\noptions ndots:5\n' >$root/etc/resolv.conf
		install -g $group -m $mode cluster.key api.token $secrets
		chgrp -R $group $data; chmod -R ug+rwX $data; chmod g+s $data`,
		name, c.manifests.mountPath("data"), c.manifests.mountPath("secrets"), pod.Security.FSGroup, pod.Volumes[0].Secret.Mode, kubeDomain, kubeRouter))
}

// start starts a pod on a free node, and so with the address of that node's last pod.
func (c *kubeCluster) start(ordinal, node int) {
	name, security := podName(ordinal), c.manifests.pod().Security
	c.prepareRoot(name)
	env := c.manifests.environ(name, nodeAddr(c.network, c.index, node))
	enter := fmt.Sprintf(`exec ip netns exec %s env -i '%s' setpriv --no-new-privs unshare --mount-proc --root %s --wd /data --setuid %d --setgid %d "$@"`,
		c.podSpace(node), strings.Join(env, "' '"), name, security.User, security.Group)
	if err := os.WriteFile(filepath.Join(c.dir, name+".exec"), []byte(enter), 0o600); err != nil {
		c.t.Fatal(err)
	}
	cmd := exec.Command("sh", append([]string{name + ".exec", "/edgeproxy"}, c.manifests.container().Args...)...)
	cmd.Dir = c.dir
	harness.StartServer(c.t, cmd)
	c.running[ordinal].Store(&kubePod{node: node, process: cmd.Process})
}

// startAll starts the pods at the same time, from this node on.
func (c *kubeCluster) startAll(firstNode int) {
	for i := range c.manifests.replicas() {
		c.start(i, (firstNode+i)%kubeNodes)
	}
}

// stop deletes pods, and keeps their volumes. The load balancer drops them first, for which preStop gives it time.
func (c *kubeCluster) stop(ordinals ...int) {
	c.t.Helper()
	c.requests.Lock()
	for _, i := range ordinals {
		p := c.running[i].Load()
		p.ready.Store(false)
		if err := p.process.Signal(syscall.SIGTERM); err != nil {
			c.t.Errorf("%s: %v", podName(i), err)
		}
	}
	c.requests.Unlock()
	for _, i := range ordinals {
		harness.Eventually(c.t, harness.WaitTimeout, func() error {
			if c.running[i].Load().process.Signal(syscall.Signal(0)) == nil {
				return fmt.Errorf("%s still runs", podName(i))
			}
			return nil
		})
		c.running[i].Store(nil)
	}
}

// awaitProbe waits until a pod passes a probe.
func (c *kubeCluster) awaitProbe(p *kubePod, probe httpProbe) {
	c.t.Helper()
	harness.Eventually(c.t, harness.WaitTimeout, func() error {
		_, err := c.get("http://"+podAddr(p.node)+":"+probe.Get.Port+probe.Get.Path, "")
		return err
	})
}

// awaitReady waits until all pods pass their probes, and gives them to the load balancer.
func (c *kubeCluster) awaitReady() {
	c.t.Helper()
	for _, p := range c.pods() {
		c.awaitProbe(p, c.manifests.container().Liveness)
		c.awaitProbe(p, c.manifests.container().Readiness)
		p.ready.Store(true)
	}
}
