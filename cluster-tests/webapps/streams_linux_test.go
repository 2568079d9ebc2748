//go:build slow

package webapps

import (
	"bufio"
	"crypto/sha1"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strconv"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/cluster-tests/internal/harness"
	"github.com/edgeproxy/edgeproxy/internal/testkit/needs"
)

// streamTime returns how long a stream lasts: longer than every time limit for headers and idle clients.
func streamTime() time.Duration {
	if testing.Short() {
		return 3 * time.Second
	}
	return 90 * time.Second
}

// TestGRPC: messages, trailers, errors and cancellations pass, and a stream in both directions lasts.
// All calls need a client certificate, and a token that a login server checks.
func TestGRPC(t *testing.T) {
	needs.Declare(t, needs.Root, needs.Debian("python3-grpcio"))
	s := startSite(t, 1)
	addr := harness.FreeAddress(t)
	startApp(t, addr, python, "testdata/rpc.py", "serve", addr)
	s.serve("rpc", addr, "--http=h2c")
	sso := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Header.Get("Authorization") != "Bearer of-ann" {
			w.WriteHeader(http.StatusUnauthorized)
			return
		}
		w.Header().Set("Remote-User", "ann")
	}))
	defer sso.Close()
	s.run("route", "set", "rpc", "/", "--client-ca", s.caFile, "--forward-auth", "sso/check", "--copy-headers", "Remote-User")
	s.addBackend("sso", "sso", sso.Listener.Addr().String())
	device := filepath.Join(t.TempDir(), "device")
	s.ca.Issue(t, "pump-7").Install(t, device)
	mustRun(t, exec.CommandContext(t.Context(), python, "testdata/rpc.py", "call", s.ip+":443", s.caFile, device, fmt.Sprint(streamTime().Seconds())))
}

func TestDrainEndsGRPCStreamsAsUnavailable(t *testing.T) {
	needs.Declare(t, needs.Root, needs.Debian("python3-grpcio"))
	s := startSite(t, 1)
	addr := harness.FreeAddress(t)
	startApp(t, addr, python, "testdata/rpc.py", "serve", addr)
	s.serve("rpc", addr, "--http=h2c", "--end-connections", "drained")
	client := harness.StartServer(t, exec.Command(python, "testdata/rpc.py", "drained", s.ip+":443", s.caFile))
	s.WaitFor(t, func() error { return client.CheckLine("open", "begun", "hello") })
	s.run("backend", "drain", "rpc", "--wait", "60s")
	s.WaitFor(t, func() error { return client.CheckLine("ended") })
	harness.ExpectWords(t, client.String(), "ended UNAVAILABLE UNAVAILABLE")
}

// TestWebSocket: Chromium chats with a server, and gets the server's reason for the end.
func TestWebSocket(t *testing.T) {
	needs.Declare(t, needs.Root, needsNode, needs.Debian("chromium", "python3-websockets"))
	s := startSite(t, 1)
	addr := harness.FreeAddress(t)
	startApp(t, addr, python, "testdata/chat.py", addr)
	s.serve("chat", addr)
	s.serve("www", startNode(t, "page").addr)

	b := s.browse("https://www.example.com/")
	b.WaitFor("document.body.innerText", "page")
	got := b.Eval(fmt.Sprintf(`(async () => {
		const socket = new WebSocket('wss://chat.example.com/');
		const closed = new Promise(done => socket.onclose = e => done(e.code + ' ' + e.reason + ' ' + e.wasClean));
		const next = () => Promise.race([closed, new Promise(done => {
			socket.onmessage = e => done(e.data);
			setTimeout(done, 60000, 'silence');
		})]);
		const greeting = await next();
		for (let size = 1, end = Date.now() + %d; Date.now() < end; size = size * 31 %% 200003) {
			const message = 'ü'.repeat(size);
			socket.send(message);
			const echo = await next();
			if (echo !== message) return 'echo: ' + echo.slice(0, 100);
			await new Promise(done => setTimeout(done, 500));
		}
		socket.send('bye');
		return greeting + ' ' + await next();
	})()`, streamTime().Milliseconds()))
	if want := "https 4001 see you true"; got != want {
		t.Errorf("%s, want %s", got, want)
	}
}

// TestEventsAndSlowUpload: each line of a long upload comes back as a server-sent event before the
// next line is sent. So nothing is buffered in either direction.
func TestEventsAndSlowUpload(t *testing.T) {
	needs.Declare(t, needs.Root, needsNode)
	s := startSite(t, 1)
	s.serve("www", startNode(t, "www").addr)

	listeners := map[string]*bufio.Reader{}
	eachProtocol(func(protocol string) {
		curl := s.curlCommand(protocol, "--no-buffer", "--dump-header", "-", "https://www.example.com/events")
		curl.Stderr = t.Output()
		out, err := curl.StdoutPipe()
		if err == nil {
			err = curl.Start()
		}
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { _ = curl.Wait() }) // the end of the test kills it
		listeners[protocol] = bufio.NewReader(out)
		for line := ""; line != "\r\n"; { // the header comes before any event
			if line, err = listeners[protocol].ReadString('\n'); err != nil {
				t.Fatalf("%s: %v", protocol, err)
			}
		}
	})

	body, upload := io.Pipe()
	defer upload.Close()
	client, ended := s.client(), make(chan error, 1)
	go func() {
		answer, err := client.Post("https://www.example.com/publish", "text/plain", body)
		if err == nil && answer.Body.Close() == nil && answer.StatusCode != http.StatusOK {
			err = fmt.Errorf("status %s", answer.Status)
		}
		ended <- err
	}()
	for i, end := 0, time.Now().Add(streamTime()); time.Now().Before(end); i++ {
		if _, err := fmt.Fprintln(upload, i); err != nil {
			t.Fatalf("upload: %v, %v", err, <-ended)
		}
		for protocol, events := range listeners {
			if got, err := readLine(events); got != fmt.Sprint("data: ", i) {
				t.Fatalf("%s: event %d is %q, %v", protocol, i, got, err)
			}
		}
		<-time.After(500 * time.Millisecond)
	}
	upload.Close()
	if err := <-ended; err != nil {
		t.Errorf("upload: %v", err)
	}
}

// TestLargeUpload: 2 GB arrive unchanged, and the POP's memory grows by less than 20 MB.
func TestLargeUpload(t *testing.T) {
	needs.Declare(t, needs.Root, needs.CPU, needsNode)
	s := startSite(t, 1)
	s.serve("www", startNode(t, "www").addr, "--replay") // with it the POP holds the start of a body
	size := int64(2 << 30)
	if testing.Short() {
		size /= 10
	}
	path, sum := sparseFile(t, size)

	s.curl("https://www.example.com/")
	before := s.ResidentMemory(t)
	harness.Overwrite(t, fmt.Sprintf("/proc/%d/clear_refs", s.PID), []byte("5")) // resets the peak, see proc(5)
	eachProtocol(func(protocol string) {
		began := time.Now()
		if got, want := s.curl(protocol, "--upload-file", path, "https://www.example.com/upload"), fmt.Sprintf("%d %x", size, sum); got != want {
			t.Errorf("%s: the app got %s, want %s", protocol, got, want)
		}
		growth := float64(peakMemory(t, s.PID)-before) / 1e6
		t.Logf("%s: %d MB in %s, memory grew by %.1f MB", protocol, size>>20, time.Since(began).Round(time.Second), growth)
		if growth >= 20 {
			t.Errorf("%s: memory grew by %.1f MB, want less than 20", protocol, growth)
		}
	})
}

// sparseFile returns a file of zeros with a mark in each megabyte, and its SHA-1.
func sparseFile(t *testing.T, size int64) (path string, sum []byte) {
	f, err := os.Create(filepath.Join(t.TempDir(), "upload"))
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	for at := int64(0); at < size && err == nil; at += 1 << 20 {
		_, err = f.WriteAt(fmt.Append(nil, at), at)
	}
	if err == nil {
		err = f.Truncate(size)
	}
	hash := sha1.New()
	if err == nil {
		_, err = io.Copy(hash, f)
	}
	if err != nil {
		t.Fatal(err)
	}
	return f.Name(), hash.Sum(nil)
}

// peakMemory returns the highest resident memory of a process, in bytes.
func peakMemory(t *testing.T, pid int) int {
	status, err := os.ReadFile(fmt.Sprintf("/proc/%d/status", pid))
	found := regexp.MustCompile(`VmHWM:\s+(\d+) kB`).FindSubmatch(status)
	if found == nil {
		t.Fatalf("no peak memory of process %d: %v", pid, err)
	}
	kb, _ := strconv.Atoi(string(found[1])) // digits
	return kb << 10
}
