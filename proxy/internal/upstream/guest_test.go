package upstream_test

import (
	"bytes"
	"context"
	"io"
	"net"
	"net/http"
	"net/netip"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/edgeproxy/edgeproxy/proxy/internal/upstream"
)

const message = "GET / HTTP/1.1\r\n\r\n"

func TestRequestAndVerdictSurviveTheirEncoding(t *testing.T) {
	sent := upstream.GuestRequest{App: "web", Backend: "web-1", Method: "POST", Client: netip.MustParseAddrPort("[2001:db8::1]:0"), MaxWait: time.Second}
	got, body, err := upstream.ReadGuest(bytes.NewReader(upstream.EncodeGuest(sent, []byte(message))))
	if sent.Size = len(message); err != nil || got != sent || string(body) != message {
		t.Errorf("got %+v and %q, %v", got, body, err)
	}
	var stream bytes.Buffer
	want := upstream.GuestVerdict{Backend: "web-2", Waited: time.Millisecond}
	if err := upstream.WriteGuestVerdict(&stream, want); err != nil {
		t.Fatal(err)
	}
	stream.WriteString("HTTP/1.1")
	if verdict, err := upstream.ReadGuestVerdict(&stream); err != nil || verdict != want || stream.String() != "HTTP/1.1" {
		t.Errorf("got %+v, %v, and then %q", verdict, err, stream.String())
	}
}

func TestReadRefusesCutAndOversizedRequests(t *testing.T) {
	whole := upstream.EncodeGuest(upstream.GuestRequest{App: "web"}, []byte(message))
	for name, data := range map[string][]byte{
		"cut":           whole[:len(whole)-1],
		"long record":   upstream.EncodeGuest(upstream.GuestRequest{App: strings.Repeat("a", 20_000)}, nil),
		"long message":  upstream.EncodeGuest(upstream.GuestRequest{}, make([]byte, 600_000)),
		"negative size": []byte("\x00\x00\x00\x0b{\"size\":-1}"),
	} {
		if _, _, err := upstream.ReadGuest(bytes.NewReader(data)); err == nil {
			t.Errorf("%s: no error", name)
		}
	}
}

// stream is a dialer.GuestStream that keeps what it gets.
type stream struct {
	bytes.Buffer
	givenUp chan struct{}
}

func (s *stream) GivenUp() <-chan struct{} { return s.givenUp }

// halfCloser is a pipe that records a half-close.
type halfCloser struct {
	net.Conn
	halfClosed chan struct{}
}

func (c halfCloser) CloseWrite() error { close(c.halfClosed); return nil }

// backend returns a connection to a server that reads the message and sends a response. It closes only if it is told to.
func backend(response string, closes bool) halfCloser {
	ours, theirs := net.Pipe()
	go func() {
		defer theirs.Close()
		_, _ = io.ReadFull(theirs, make([]byte, len(message)))
		if _, _ = io.Copy(theirs, strings.NewReader(response)); !closes {
			_, _ = io.Copy(io.Discard, theirs)
		}
	}()
	return halfCloser{ours, make(chan struct{})}
}

// A RelayGuest that waited for the close would block for ever, which synctest reports.
func TestRelayEndsWithTheResponse(t *testing.T) {
	const ok = "HTTP/1.1 200 OK\r\n"
	for name, c := range map[string]struct {
		method, response string
		closes, isCut    bool
	}{
		"length":       {response: ok + "Content-Length: 70000\r\n\r\n" + strings.Repeat("x", 70000)},
		"chunks":       {response: ok + "Transfer-Encoding: chunked\r\n\r\n2\r\nhi\r\n0\r\nSum: 1\r\n\r\n"},
		"HEAD":         {method: "HEAD", response: ok + "Content-Length: 5\r\n\r\n"},
		"not modified": {response: "HTTP/1.1 304 Not Modified\r\nContent-Length: 5\r\n\r\n"},
		"early hints":  {response: "HTTP/1.1 103 Early Hints\r\n\r\n" + ok + "Content-Length: 2\r\n\r\nhi"},
		"until close":  {response: "HTTP/1.0 200 OK\r\n\r\nhi", closes: true},
		"cut body":     {response: ok + "Content-Length: 5\r\n\r\nhi", closes: true, isCut: true},
	} {
		synctest.Test(t, func(t *testing.T) {
			var to stream
			status := 0
			err := upstream.RelayGuest(t.Context(), &upstream.GuestRequest{Method: c.method}, []byte(message), &to, backend(c.response, c.closes), nil,
				func(res *http.Response) { status = res.StatusCode })
			if (err != nil) != c.isCut || to.String() != c.response || status < http.StatusOK {
				t.Errorf("%s: passed on %.80q with status %d, %v", name, to.String(), status, err)
			}
		})
	}
}

func TestRelayOutlastsItsClientWhileTheBackendWorks(t *testing.T) {
	for name, c := range map[string]struct {
		jobTime, givesUpAfter, want time.Duration
	}{
		"a request":            {want: 30 * time.Second, givesUpAfter: time.Hour},
		"a job":                {jobTime: 5 * time.Minute, want: 5 * time.Minute, givesUpAfter: time.Hour},
		"until its POP closes": {jobTime: 5 * time.Minute, want: time.Second, givesUpAfter: time.Second},
	} {
		synctest.Test(t, func(t *testing.T) {
			to, conn, began := &stream{givenUp: make(chan struct{})}, backend("", false), time.Now()
			defer time.AfterFunc(c.givesUpAfter, func() { close(to.givenUp) }).Stop()
			client, leave := context.WithCancel(t.Context())
			leave()
			err := upstream.RelayGuest(client, &upstream.GuestRequest{JobTime: c.jobTime}, []byte(message), to, conn, nil, nil)
			if <-conn.halfClosed; err == nil || time.Since(began) != c.want {
				t.Errorf("%s: it has ended after %v with %v, want %v", name, time.Since(began), err, c.want)
			}
		})
	}
}
