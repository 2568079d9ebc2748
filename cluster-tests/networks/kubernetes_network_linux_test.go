//go:build slow

package networks

import (
	"context"
	"crypto/tls"
	"fmt"
	"io"
	"net"
	"net/http"
	"runtime"
	"strings"

	"github.com/edgeproxy/edgeproxy/cluster-tests/internal/harness"
	"github.com/miekg/dns"
)

// The network of a kubeCluster. One namespace is its router, and has the addresses of the nodes, the apps and
// the DNS server. Each node has a further namespace for one pod. All clusters have the same pod range.

const (
	kubeNodes  = 4
	kubeRouter = "10.244.0.1"
	kubeDomain = "default.svc.cluster.local"
)

var kubeAppAddrs = []string{"10.244.9.1", "10.244.9.2"}

func podAddr(node int) string { return fmt.Sprintf("10.244.%d.2", node+1) }

func nodeAddr(network *harness.Network, cluster, node int) string {
	return network.Addr(10*(cluster+1) + node)
}

func (c *kubeCluster) router() string           { return c.network.Namespaces[c.index] }
func (c *kubeCluster) podSpace(node int) string { return fmt.Sprintf("%s-%d", c.router(), node) }

// configure runs a shell script in a network namespace.
func (c *kubeCluster) configure(space, script string, args ...any) {
	c.t.Helper()
	harness.MustRunTool(c.t, "ip", "netns", "exec", space, "sh", "-ec", fmt.Sprintf(script, args...))
}

func (c *kubeCluster) startNetwork() {
	c.configure(c.router(), "ip addr add %s dev lo; sysctl net.ipv4.ip_forward=1", kubeRouter)
	for node := range kubeNodes {
		c.addNode(node)
		c.mapHostPorts(node)
	}
	conn, err := openIn(c.router(), func() (net.PacketConn, error) { return net.ListenPacket("udp", kubeRouter+":53") })
	if err != nil {
		c.t.Fatal(err)
	}
	c.t.Cleanup(func() { conn.Close() })
	go dns.ActivateAndServe(nil, conn, c)
}

func (c *kubeCluster) addNode(node int) {
	space := c.podSpace(node)
	harness.MustRunTool(c.t, "ip", "netns", "add", space)
	c.t.Cleanup(func() { harness.MustRunTool(c.t, "ip", "netns", "del", space) })
	c.configure(c.router(), "ip addr add %s/24 dev eth0", nodeAddr(c.network, c.index, node))
	c.configure(c.router(), "ip link add pod%d up type veth peer name eth0 netns %s; ip route add %s dev pod%[1]d", node, space, podAddr(node))
	c.configure(space, "ip link set lo up; ip link set eth0 up; ip addr add %s dev eth0", podAddr(node))
	c.configure(space, "ip route add %s dev eth0; ip route add default via %[1]s", kubeRouter)
	for _, sysctl := range c.manifests.pod().Security.Sysctls {
		c.configure(space, "sysctl %s=%s", sysctl.Name, sysctl.Value)
	}
}

// mapHostPorts forwards the host ports of a node to its pod. Outside the cluster, the pod has the node's address.
func (c *kubeCluster) mapHostPorts(node int) {
	host, pod := nodeAddr(c.network, c.index, node), podAddr(node)
	rules := fmt.Sprintf(`add table ip nat
		add chain ip nat in { type nat hook prerouting priority dstnat; }
		add chain ip nat out { type nat hook postrouting priority srcnat; }
		add rule ip nat out ip saddr %s oifname { eth0, pod%d } snat to %s`, pod, node, host)
	for _, p := range c.manifests.container().Ports {
		if p.Host != 0 {
			rules += fmt.Sprintf("\nadd rule ip nat in ip daddr %s %s dport %d dnat to %s:%d", host, strings.ToLower(p.Protocol), p.Host, pod, p.Container)
		}
	}
	c.network.Nft(c.t, c.index, rules+"\n")
}

// openIn opens a socket in a network namespace.
func openIn[T any](space string, open func() (T, error)) (socket T, err error) {
	runtime.LockOSThread()
	defer runtime.UnlockOSThread()
	back, err := harness.EnterNamespace("/proc/thread-self/ns/net", "/var/run/netns/"+space)
	if err != nil {
		return socket, err
	}
	defer back()
	return open()
}

func (c *kubeCluster) ServeDNS(w dns.ResponseWriter, query *dns.Msg) {
	reply, question := new(dns.Msg).SetReply(query), query.Question[0]
	reply.Authoritative = true
	addrs := c.resolve(strings.TrimSuffix(question.Name, "."+kubeDomain+"."))
	if len(addrs) == 0 {
		reply.Rcode = dns.RcodeNameError
	}
	for _, addr := range addrs {
		if record, _ := dns.NewRR(question.Name + " 5 A " + addr); question.Qtype == dns.TypeA {
			reply.Answer = append(reply.Answer, record)
		}
	}
	_ = w.WriteMsg(reply)
}

// resolve returns the addresses of a headless Service, or of the overlay's seed name.
func (c *kubeCluster) resolve(name string) (addrs []string) {
	switch service := c.manifests["Service/"+name].Spec; {
	case name == "web":
		return kubeAppAddrs
	case name == "pops.example.com.":
		for cluster := range c.network.Namespaces {
			for node := range kubeNodes { // some have no POP
				addrs = append(addrs, nodeAddr(c.network, cluster, node))
			}
		}
	case service.ClusterIP == "None":
		for _, p := range c.pods() {
			if service.PublishNotReady || p.ready.Load() {
				addrs = append(addrs, podAddr(p.node))
			}
		}
	}
	return addrs
}

// startApp starts the pods of the Deployment web. They respond with their region and number, as in eu-0.
func (c *kubeCluster) startApp() (stop func()) {
	var servers []*http.Server
	for i, addr := range kubeAppAddrs {
		c.configure(c.router(), "ip addr replace %s dev lo", addr)
		ln, err := harness.ListenIn(c.router(), addr+":3000")
		if err != nil {
			c.t.Fatal(err)
		}
		server := &http.Server{Handler: http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { fmt.Fprintf(w, "%s-%d", c.region, i) })}
		servers = append(servers, server)
		go server.Serve(ln)
	}
	stop = func() {
		for _, server := range servers {
			server.Close()
		}
	}
	c.t.Cleanup(stop)
	return stop
}

// get sends a request from within the cluster, on a new connection. Any status but 200 is an error.
func (c *kubeCluster) get(url, token string) (string, error) {
	client := http.Client{Timeout: harness.WaitTimeout, Transport: &http.Transport{
		DisableKeepAlives: true,
		TLSClientConfig:   &tls.Config{InsecureSkipVerify: true},
		DialContext: func(ctx context.Context, network, addr string) (net.Conn, error) {
			return openIn(c.router(), func() (net.Conn, error) { return new(net.Dialer).DialContext(ctx, network, addr) })
		},
	}}
	request, _ := http.NewRequest(http.MethodGet, url, nil) // the URL is valid
	if token != "" {
		request.Header.Set("Authorization", "Bearer "+token)
	}
	response, err := client.Do(request)
	if err != nil {
		return "", err
	}
	defer response.Body.Close()
	body, err := io.ReadAll(response.Body)
	if response.StatusCode != http.StatusOK {
		return "", fmt.Errorf("%s in %s: %s: %s", url, c.region, response.Status, body)
	}
	return string(body), err
}
