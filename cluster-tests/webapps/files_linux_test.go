//go:build slow

package webapps

import (
	"crypto/sha256"
	"fmt"
	"io"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/cluster-tests/internal/harness"
	"github.com/edgeproxy/edgeproxy/internal/testkit/needs"
)

// release makes a directory below the site's root with files that contain its name.
func (s *site) release(name string, files ...string) (dir string) {
	dir = filepath.Join(s.root, name)
	harness.Mkdir(s.t, dir)
	for _, file := range files {
		harness.Overwrite(s.t, filepath.Join(dir, file), []byte(name))
	}
	return dir
}

// link points the link "current" at a directory, as a deploy does.
func (s *site) link(dir string) (current string) {
	if err := os.Symlink(dir, s.root+"/next"); err != nil {
		s.t.Fatal(err)
	}
	harness.Rename(s.t, s.root+"/next", s.root+"/current")
	return s.root + "/current"
}

// addDirectory adds a directory of the app www at a POP. The POPs of all tests share one machine, so it gives the port.
func (s *site) addDirectory(id, dir string, at *harness.POP, region string) {
	s.t.Helper()
	s.run("backend", "add", id, "--app", "www", "--files", dir, "--pop", at.Node, "--region", region, "--addr", harness.FreeAddress(s.t))
}

func (s *site) waitForBody(path, want string) {
	s.t.Helper()
	harness.Eventually(s.t, harness.WaitTimeout, func() error {
		if got := s.curl("https://www.example.com" + path); !strings.HasPrefix(got, want) {
			return fmt.Errorf("%s is %.100q, want %q", path, got, want)
		}
		return nil
	})
}

func (s *site) waitForStatus(words ...string) {
	s.t.Helper()
	harness.Eventually(s.t, harness.WaitTimeout, func() error {
		if _, out, _ := s.Run(s.t, "status"); len(harness.LinesWith(out, words...)) == 0 {
			return fmt.Errorf("no line with all of %q:\n%s", words, out)
		}
		return nil
	})
}

// TestCopiesOfADirectory: the nearest copy answers, and the others step in for a missing file or directory.
func TestCopiesOfADirectory(t *testing.T) {
	needs.Declare(t, needs.Root, needsNode)
	s := startSite(t, 3)
	s.publish("www", "--website")
	near := s.release("near", "all.css", "old.css")
	s.addDirectory("near", near, s.POP, s.Status(t).Region)
	s.addDirectory("middle", s.release("middle", "all.css", "new.css"), s.peers[0], "eu")
	s.addDirectory("far", s.release("far", "all.css", "newest.css"), s.peers[1], "ap")
	s.addBackend("app", "www", startNode(t, "app").addr, "--region", "af") // it answers every path, and is no copy
	// The first health check can come before the directory's port is open.
	for _, id := range []string{"near", "middle", "far"} {
		s.WaitFor(t, func() error { return s.CheckVerdicts(id, true, 1) })
	}
	s.waitForBody("/new.css", "middle")
	s.waitForBody("/newest.css", "far")
	s.run("backend", "set", "app", "--disabled")
	for path, want := range map[string]string{"/all.css": "near", "/old.css": "near", "/new.css": "middle", "/newest.css": "far", "/none.css": "404 Not Found\n"} {
		if got := s.curl("https://www.example.com" + path); got != want {
			t.Errorf("%s is %q, want %q", path, got, want)
		}
	}
	for ranges, want := range map[string]string{"bytes=-2": "ar", "bytes=-0": "far", "pages=1-2": "far"} {
		if got := s.curl("-H", "Range: "+ranges, "https://www.example.com/newest.css"); got != want {
			t.Errorf("the range %s of a far file is %q, want %q", ranges, got, want)
		}
	}

	harness.Rename(t, near, near+".away")
	harness.Eventually(t, harness.WaitTimeout, func() error {
		if got := s.curl("https://www.example.com/all.css"); got != "middle" && got != "far" {
			t.Fatalf("without the nearest copy: %q", got)
		}
		return s.CheckVerdicts("near", false, 1)
	})
	s.waitForStatus("backend near cannot serve", "does not exist")
	s.run("backend", "set", "near", "--files", near+".away")
	s.waitForBody("/old.css", "near")
	for _, id := range []string{"near", "middle", "far"} {
		harness.Eventually(t, harness.WaitTimeout, func() error { return s.CheckConnections(id, 0) })
	}
}

// TestPortOfADirectoryAdmitsNoOtherUser: that user would skip the logins of routes. Visitors still come through another POP.
func TestPortOfADirectoryAdmitsNoOtherUser(t *testing.T) {
	needs.Declare(t, needs.Root, needs.Time)
	s := startSite(t, 2)
	s.publish("www", "--website")
	addr := harness.FreeAddress(t)
	s.run("backend", "add", "files", "--app", "www", "--files", s.release("staff", "pay.csv"), "--pop", s.peers[0].Node, "--region", "sa", "--addr", addr)
	s.waitForBody("/pay.csv", "staff")
	for user, want := range map[string]string{"0": "staff 200", "65534": "000"} { // 000: no response
		out, _ := harness.RunTool(harness.WaitTimeout, "", "setpriv", "--reuid", user, "curl", "-qs", "-w", " %{http_code}", "http://"+addr+"/pay.csv")
		if strings.TrimSpace(out) != want {
			t.Errorf("the user %s gets %q, want %q", user, out, want)
		}
	}
}

// TestRowsCannotPublishSecrets: rows that another POP writes, and links that move, reach nothing but the roots.
func TestRowsCannotPublishSecrets(t *testing.T) {
	needs.Declare(t, needs.Root)
	s := startSite(t, 2)
	s.publish("www", "--website")
	owner, public := s.peers[0], s.release("public", "passwd", "routing.db")
	s.addDirectory("files", s.link(public), owner, "sa")
	s.waitForBody("/passwd", "public")
	expectClosed := func(reason string) {
		t.Helper()
		for _, path := range []string{"/passwd", "/routing.db", "/routing.db.key"} {
			if got := s.curl("https://www.example.com" + path); !strings.HasPrefix(got, "50") {
				t.Errorf("%s is %.40q", path, got)
			}
		}
		s.waitForStatus(owner.Node, "backend files cannot serve", reason)
	}
	s.link("/etc")
	expectClosed("leads to /etc")
	s.link(owner.Dir) // which is among the roots
	expectClosed("holds the POP's database")
	s.run("backend", "set", "files", "--files", "/etc")
	expectClosed("/etc: it is outside this POP's file_roots")

	if err := s.RunCommand("backend", "add", "own", "--files", "/etc"); err == nil || !strings.Contains(err.Error(), "file_roots") {
		t.Errorf("a directory of the POP that is asked: %v", err)
	}
	harness.Overwrite(t, s.root+"/mesh.yaml", []byte(`backends: {own: {region: sa, addr: "127.0.0.1:7950", files: /etc}}`))
	if err := s.RunCommand("apply", s.root+"/mesh.yaml"); err == nil || !strings.Contains(err.Error(), "file_roots") {
		t.Errorf("the same in a file: %v", err)
	}
	harness.Overwrite(t, s.root+"/mesh.yaml", []byte(`backends: {own: {region: sa, addr: "127.0.0.1:7950", files: `+s.root+`/later}}`))
	if err := s.RunCommand("apply", s.root+"/mesh.yaml", "--fail-on-warning"); err == nil || !strings.Contains(err.Error(), "create it") {
		t.Errorf("a missing directory in a file: %v", err)
	}
	if _, out, warning := s.Run(t, "backend", "add", "later", "--files", s.root+"/later"); !strings.Contains(out, "down") || !strings.Contains(warning, "create it") {
		t.Errorf("a missing directory: %s%s", out, warning)
	}
	s.release("later")
	s.waitForState("later", "up")
	s.run("backend", "set", "files", "--files", public)
	s.waitForBody("/passwd", "public")
}

// TestDirectoryThroughUpgradesAndDeploys: no request fails, and a download that has begun stays that of its release.
func TestDirectoryThroughUpgradesAndDeploys(t *testing.T) {
	needs.Declare(t, needs.Root, needs.CPU)
	s, size := startSite(t, 1, longPauses), int64(1<<30)
	if testing.Short() {
		size = 200 << 20
	}
	s.publish("www", "--website")
	first := s.release("1", "app.css", "large")
	harness.Truncate(t, first+"/large", size)
	s.addDirectory("files", s.link(first), s.POP, "sa")
	download, err := s.client().Get("https://www.example.com/large")
	if err != nil {
		t.Fatal(err)
	}
	defer download.Body.Close()

	var clients sync.WaitGroup
	var served atomic.Int64
	var stop atomic.Bool
	for i := range 8 {
		client := s.client()
		client.Transport.(*http.Transport).DisableKeepAlives = i < 2
		clients.Go(func() {
			for ; !stop.Load(); served.Add(1) {
				if _, err := fetch(client, "GET", "https://www.example.com/app.css", ""); err != nil {
					t.Error(err)
					return
				}
			}
		})
	}
	defer clients.Wait()
	defer stop.Store(true)
	for i := range 3 {
		s.Upgrade(t)
		s.link(s.release(strconv.Itoa(i+2), "app.css"))
		s.waitForBody("/app.css", strconv.Itoa(i+2))
	}
	harness.Eventually(t, harness.WaitTimeout, func() error {
		if n := served.Load(); n < 100 {
			return fmt.Errorf("only %d requests", n)
		}
		return nil
	})
	if buffered := s.Metric(t, "edgeproxy_http_buffer_bytes"); buffered > 0 {
		t.Errorf("%v bytes in buffers", buffered)
	}
	stop.Store(true)
	compare := exec.Command("cmp", "-", first+"/large")
	compare.Stdin = download.Body
	mustRun(t, compare)
}

// TestTextThroughAnotherPOP: the POP of the client compresses a file of another one.
func TestTextThroughAnotherPOP(t *testing.T) {
	needs.Declare(t, needs.Root)
	s := startSite(t, 2)
	s.publish("www", "--website")
	dir, text := s.release("1"), strings.Repeat("p { margin: 0 }\n", 20_000)
	harness.Overwrite(t, dir+"/app.css", []byte(text))
	s.addDirectory("files", dir, s.peers[0], "eu")
	s.waitForBody("/app.css", text)
	eachProtocol(func(protocol string) {
		const url = "https://www.example.com/app.css"
		rest, whole := strings.CutPrefix(s.curl(protocol, "--compressed", "--write-out", "%{size_download} %header{etag}", url), text)
		sent, tag, _ := strings.Cut(rest, " ")
		if n, _ := strconv.Atoi(sent); !whole || n > len(text)/20 {
			t.Fatalf("%s: %.100s", protocol, rest)
		}
		if got := s.curl(protocol, "--compressed", "--header", "If-None-Match: "+tag, "--write-out", "%{http_code} %header{etag}", url); got != "304 "+tag {
			t.Errorf("%s: a revalidation of %s gets %.100s", protocol, tag, got)
		}
	})
}

// TestSlowClientsOfCompression: 2,000 clients that do not read a long text cost little more with --compress, and others are served.
func TestSlowClientsOfCompression(t *testing.T) {
	needs.Declare(t, needs.Root, needs.CPU)
	growth := map[bool]int{}
	for _, compress := range []bool{false, true} {
		s := startSite(t, 1, longPauses)
		s.publish("www", "--http", fmt.Sprint("--compress=", compress))
		dir := s.release("1")
		var text []byte
		for i := 0; len(text) < 1<<20; i++ {
			text = fmt.Appendf(text, "<li>%x</li>\n", sha256.Sum256([]byte(strconv.Itoa(i))))
		}
		harness.Overwrite(t, dir+"/long.html", text)
		harness.Overwrite(t, dir+"/short.html", text[:50<<10])
		s.addDirectory("files", dir, s.POP, "sa")
		before := s.ResidentMemory(t)
		var bodies []io.Closer
		for range 5 {
			client := s.client()
			client.Timeout, client.Transport.(*http.Transport).HTTP2 = 5*time.Minute, &http.HTTP2Config{MaxReceiveBufferPerStream: 16 << 10}
			for range 400 {
				answer, err := client.Get("https://www.example.com/long.html")
				if err != nil {
					t.Fatal(err)
				}
				bodies = append(bodies, answer.Body)
			}
		}
		growth[compress] = s.ResidentMemory(t) - before
		got := s.curl("--compressed", "--write-out", "%header{content-encoding}", "https://www.example.com/short.html")
		if rest, whole := strings.CutPrefix(got, string(text[:50<<10])); !whole || (rest == "gzip") != compress {
			t.Errorf("another client gets %.100q", rest)
		}
		for _, body := range bodies {
			body.Close()
		}
		s.Stop(t)
	}
	if t.Logf("growth in bytes, by --compress: %v", growth); growth[true]-growth[false] > 100<<20 {
		t.Error("--compress takes more than 100 MB")
	}
}
