package proxy

import (
	"bufio"
	"context"
	"encoding/binary"
	"io"
	"net"
	"strings"
	"testing"
	"time"

	"golang.org/x/net/http2"
	"golang.org/x/sys/unix"
)

// pageClients get a page of 1 KB again and again, on one connection without TLS. They and the backend allocate nothing.
var pageClients = []struct {
	name           string
	start          func(net.Conn, *bufio.Reader) (get func() error)
	maxAllocations float64 // of a request, with those of net/http
}{{"1.1", startHTTP1, 42}, {"2", startHTTP2, 62}}

// connectToPages starts a site whose backend runs servePages, and returns a connection to it.
func connectToPages(t testing.TB) net.Conn {
	backend := scriptedBackend(t, func(c net.Conn, in *bufio.Reader) {
		context.AfterFunc(t.Context(), func() { c.Close() })
		servePages(c, in)
	})
	r := startSites(t, setup{quiet: true, targets: []target{backend}}, plainSite)
	conn, err := net.Dial("tcp", r.addr.String())
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { conn.Close() })
	return conn
}

// A new feature must allocate nothing for the requests that do not use it.
func TestPlainGETHasFewAllocations(t *testing.T) {
	if raceEnabled {
		t.Skip("the race detector drops the items of a sync.Pool")
	}
	for _, client := range pageClients {
		t.Run(client.name, func(t *testing.T) {
			conn := connectToPages(t)
			get := client.start(conn, bufio.NewReader(conn))
			allocations := testing.AllocsPerRun(500, func() {
				if err := get(); err != nil {
					t.Fatal(err)
				}
			})
			if allocations > client.maxAllocations {
				t.Errorf("a request makes %v allocations, want at most %v; BenchmarkHTTP with -memprofile shows where", allocations, client.maxAllocations)
			}
		})
	}
}

// The CPU time includes that of the client and the backend, so use it only to compare.
func BenchmarkHTTP(b *testing.B) {
	for _, client := range pageClients {
		b.Run(client.name, func(b *testing.B) {
			conn := connectToPages(b)
			get, before := client.start(conn, bufio.NewReader(conn)), usedCPU()
			b.ReportAllocs()
			for b.Loop() {
				if err := get(); err != nil {
					b.Fatal(err)
				}
			}
			b.ReportMetric(float64(usedCPU()-before)/float64(b.N), "cpu-ns/op")
		})
	}
}

const benchPageSize = 1024

func usedCPU() time.Duration {
	var usage unix.Rusage
	_ = unix.Getrusage(unix.RUSAGE_SELF, &usage)
	return time.Duration(usage.Utime.Nano() + usage.Stime.Nano())
}

func skipHead(in *bufio.Reader) error {
	for {
		if line, err := in.ReadSlice('\n'); err != nil || len(line) == len("\r\n") {
			return err
		}
	}
}

func servePages(c net.Conn, in *bufio.Reader) {
	page := []byte("HTTP/1.1 200 OK\r\nContent-Length: 1024\r\nContent-Type: text/plain\r\nDate: Sun, 06 Nov 1994 08:49:37 GMT\r\n\r\n" +
		strings.Repeat("a", benchPageSize))
	for skipHead(in) == nil {
		_, _ = c.Write(page)
	}
}

func startHTTP1(c net.Conn, in *bufio.Reader) func() error {
	request := []byte("GET / HTTP/1.1\r\nHost: h\r\nUser-Agent: b\r\n\r\n")
	return func() error {
		_, _ = c.Write(request)
		if err := skipHead(in); err != nil {
			return err
		}
		_, err := in.Discard(benchPageSize)
		return err
	}
}

func startHTTP2(c net.Conn, in *bufio.Reader) func() error {
	_, _ = io.WriteString(c, http2.ClientPreface)
	frames := http2.NewFramer(c, nil)
	_ = frames.WriteSettings()
	_ = frames.WriteSettingsAck()
	_ = frames.WriteWindowUpdate(0, 1<<30)
	block := []byte("\x82\x84\x86\x01\x01h\x0f\x2b\x01b") // GET / http, the host h, the user agent b
	stream := uint32(1)
	return func() error {
		_ = frames.WriteHeaders(http2.HeadersFrameParam{StreamID: stream, BlockFragment: block, EndHeaders: true, EndStream: true})
		if stream += 2; stream%(2<<10) == 1 {
			_ = frames.WriteWindowUpdate(0, benchPageSize<<10)
		}
		for ended := false; !ended; {
			header, err := in.Peek(9)
			if err != nil {
				return err
			}
			ended = http2.FrameType(header[3]) == http2.FrameData && http2.Flags(header[4]).Has(http2.FlagDataEndStream)
			_, _ = in.Discard(9 + int(binary.BigEndian.Uint32(header)>>8))
		}
		return nil
	}
}
