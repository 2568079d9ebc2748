//go:build slow

package machines

import (
	"bufio"
	"crypto/tls"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/cluster-tests/internal/harness"
	"github.com/edgeproxy/edgeproxy/internal/testkit/needs"
	"golang.org/x/sync/errgroup"
)

const downloadSize = 1 << 20

// TestMemoryLimit gives a POP a full cache, 2,000 slow downloads, an upgrade, and then more of both.
func TestMemoryLimit(t *testing.T) {
	needs.Declare(t, needs.Root, needs.Docker)
	testMemoryLimits(t, memoryCase{"256", "256m", "0", "volume", 2000, false})
}

func TestMemoryLimitVariant(t *testing.T) {
	needs.Declare(t, needs.Variant, needs.Root, needs.Docker)
	testMemoryLimits(t, memoryCase{"512", "512m", "0", "volume", 0, true},
		memoryCase{"tmpfs", "256m", "0", "tmpfs", 2000, false}, memoryCase{"setting", "512m", "256", "volume", 2000, false})
}

type memoryCase struct {
	name, limit, setting, data string
	later                      int // downloads that begin after the upgrade
	fits                       bool
}

func testMemoryLimits(t *testing.T, cases ...memoryCase) {
	for _, test := range cases {
		t.Run(test.name, func(t *testing.T) {
			needs.Declare(t, needs.Exclusive("small memory"))
			p := startSmallPOP(t, test.limit, test.setting, test.data)
			failed := p.fillCache()
			downloads := p.beginDownloads(2000)
			before := len(downloads)
			harness.MustRunTool(t, p.command("pop", "upgrade")...)
			failed += p.fillCache()
			downloads = append(downloads, p.beginDownloads(test.later)...)
			status := p.shell("/edgeproxy status || true")
			t.Logf("%d + %d downloads, %d pages failed; peaks:\n%s\n%s", before, len(downloads)-before, failed, p.shell("grep VmHWM /proc/[0-9]*/status"), status)
			if before < 500 || test.fits && (before < 2000 || failed > 0) {
				t.Error("too many clients were refused")
			}
			if strings.Contains(status, "is out of memory") == test.fits {
				t.Error("status is wrong about the memory")
			}
			if err := finishDownloads(downloads); err != nil {
				t.Fatal("a download was cut: ", err)
			}
			harness.Eventually(t, time.Minute, p.checkRecovery)
			if events := p.shell("cd /sys/fs/cgroup; cat memory.events || cat memory/memory.oom_control"); !strings.Contains(events, "oom_kill 0") {
				t.Errorf("the kernel has killed a process: %s", events)
			}
		})
	}
}

// smallPOP is a POP with a web site, in a container with little memory and only a loopback network.
type smallPOP struct {
	t             *testing.T
	name, network string
	clients       atomic.Uint32
}

func startSmallPOP(t *testing.T, limit, setting, data string) *smallPOP {
	p := &smallPOP{t: t, name: fmt.Sprint("edgeproxy-memory-", os.Getpid())}
	harness.MustRunTool(t, "sh", "-c", "cd / && tar c --no-recursion bin lib* tmp | docker import - "+p.name) // links into /usr
	t.Cleanup(func() { harness.MustRunTool(t, "sh", "-c", "docker rm -fv $0; docker rmi $0", p.name) })
	harness.MustRunTool(t, "docker", "run", "-d", "--name", p.name, "--network", "none", "--memory", limit, "--memory-swap", limit,
		"--sysctl", "net.ipv4.tcp_wmem=4096 16384 65536", // as on a slow line, the kernel takes little of an answer
		"-v", "/usr:/usr:ro", "-v", harness.Binary+":/edgeproxy:ro", "--mount", "dst=/data,type="+data, "-w", "/data",
		"-e", "EDGEPROXY_HEADER_TIMEOUT_MS=30000", "-e", harness.LongConnectTimeout, "-e", "EDGEPROXY_MEMORY_MB="+setting,
		p.name, "sh", "-c", "/edgeproxy serve & sleep 600; exit") // a POP in the foreground would refuse the upgrade
	p.network = networkOf(t, p.name)
	leave := enterNetwork(p.t, p.network)
	ln := harness.Listen(t)
	leave()
	t.Cleanup(func() { ln.Close() })
	body := make([]byte, downloadSize)
	go http.Serve(ln, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if w.Header().Set("Content-Length", fmt.Sprint(len(body))); r.URL.Path == "/public" {
			w.Header().Set("Cache-Control", "public, max-age=3600")
		}
		_, _ = w.Write(body)
	}))
	p.shell("until test -e routing.db.pop; do sleep 0.1; done")
	harness.MustRunTool(t, p.command("service", "add", "web", "--website", "--cache", "--host", "a.test", "--cert", "self-signed")...)
	harness.MustRunTool(t, p.command("backend", "add", "web-1", "--app", "web", "--addr", ln.Addr().String(), "--wait", "60s")...)
	harness.Eventually(t, time.Minute, func() error { return readDownload(p.get("/")) })
	return p
}

func (p *smallPOP) command(args ...string) []string {
	return append([]string{"docker", "exec", p.name, "/edgeproxy"}, args...)
}

func (p *smallPOP) shell(line string) string {
	return mustDocker(p.t, "exec", p.name, "sh", "-c", line)
}

// get returns the header of an answer, on a new connection with a small window.
func (p *smallPOP) get(path string) (*http.Response, error) {
	dialer := net.Dialer{LocalAddr: &net.TCPAddr{IP: net.IPv4(127, 0, 1, byte(p.clients.Add(1)))}}
	dialer.Control = func(_, _ string, c syscall.RawConn) error {
		return c.Control(func(fd uintptr) {
			_ = syscall.SetsockoptInt(int(fd), syscall.SOL_SOCKET, syscall.SO_RCVBUF, 16<<10)
			_ = syscall.SetsockoptInt(int(fd), syscall.IPPROTO_TCP, syscall.TCP_MAXSEG, 1400)
		})
	}
	leave := enterNetwork(p.t, p.network)
	conn, err := dialer.Dial("tcp", "127.0.0.1:443")
	if leave(); err != nil {
		return nil, err
	}
	p.t.Cleanup(func() { conn.Close() })
	_ = conn.SetDeadline(time.Now().Add(8 * time.Minute))
	secure := tls.Client(conn, &tls.Config{ServerName: "a.test", InsecureSkipVerify: true})
	fmt.Fprintf(secure, "GET %s HTTP/1.1\r\nHost: a.test\r\nConnection: close\r\n\r\n", path)
	return http.ReadResponse(bufio.NewReader(secure), nil)
}

func readDownload(res *http.Response, err error) error {
	if err == nil {
		_, err = io.CopyN(io.Discard, res.Body, downloadSize)
	}
	return err
}

func (p *smallPOP) fillCache() (failed int) {
	for i := range 100 {
		if readDownload(p.get(fmt.Sprint("/public?", i))) != nil {
			failed++
		}
	}
	return failed
}

// beginDownloads tries n downloads, 50 at a time, and returns those that have begun.
func (p *smallPOP) beginDownloads(n int) (begun []*http.Response) {
	var mu sync.Mutex
	var clients sync.WaitGroup
	for range 50 {
		clients.Go(func() {
			for range n / 50 {
				if res, err := p.get("/"); err == nil && res.StatusCode == http.StatusOK {
					mu.Lock()
					begun = append(begun, res)
					mu.Unlock()
				}
			}
		})
	}
	clients.Wait()
	return begun
}

// finishDownloads reads 20 at a time. One after the other, their small windows would take longer than their deadline.
func finishDownloads(downloads []*http.Response) error {
	var readers errgroup.Group
	readers.SetLimit(20)
	for _, res := range downloads {
		readers.Go(func() error { return readDownload(res, nil) })
	}
	return readers.Wait()
}

// checkRecovery returns an error unless the POP caches again, and takes more clients than it does in any case.
func (p *smallPOP) checkRecovery() error {
	res, err := p.get("/public")
	if err = readDownload(res, err); err != nil {
		return err
	}
	if status := res.Header.Get("Cache-Status"); !strings.Contains(status, "hit") {
		return fmt.Errorf("Cache-Status is %q", status)
	}
	if n := len(p.beginDownloads(100)); n < 100 {
		return fmt.Errorf("%d of 100 downloads have begun", n)
	}
	return nil
}
