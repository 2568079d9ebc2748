package proxy

import (
	"bufio"
	"fmt"
	"io"
	"net"
	"net/http"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/internal/testkit/needs"
)

// postWithExpect sends the header of an upload of three bytes to a new POP.
func postWithExpect(t *testing.T, backend func(net.Conn, *bufio.Reader)) (net.Conn, *bufio.Reader) {
	c := dial(t, startSites(t, setup{targets: []target{scriptedBackend(t, backend)}}, plainSite).addr)
	_ = c.SetDeadline(time.Now().Add(patience))
	fmt.Fprint(c, "POST / HTTP/1.1\r\nHost: h\r\nExpect: 100-continue\r\nContent-Length: 3\r\n\r\n")
	return c, bufio.NewReader(c)
}

func readFinalResponse(in *bufio.Reader) (*http.Response, error) {
	for {
		if res, err := http.ReadResponse(in, nil); err != nil || res.StatusCode != http.StatusContinue {
			return res, err
		}
	}
}

const consent = "HTTP/1.1 100 Continue\r\n\r\n"

func TestAppThatAcceptsEarlyGetsTheBodyDespiteExpect(t *testing.T) {
	for _, first := range []string{"", consent} {
		c, in := postWithExpect(t, func(c net.Conn, in *bufio.Reader) {
			readHead(in)
			fmt.Fprint(c, first+"HTTP/1.1 200 OK\r\nContent-Length: 3\r\n\r\n")
			_, _ = io.CopyN(c, in, 3)
		})
		res, err := readFinalResponse(in)
		fmt.Fprint(c, "abc")
		readAnswer(res, err).expect(t, 200, "abc")
	}
}

// TestSlowRefusalOfAnUploadWithExpectIsNotCut: the POP stops waiting for the app's consent after a second.
func TestSlowRefusalOfAnUploadWithExpectIsNotCut(t *testing.T) {
	needs.Slow(t)
	_, in := postWithExpect(t, func(c net.Conn, in *bufio.Reader) {
		readHead(in)
		fmt.Fprint(c, "HTTP/1.1 413 Too Large\r\nContent-Length: 8\r\n\r\ntoo ")
		_ = c.SetReadDeadline(time.Now().Add(1500 * time.Millisecond))
		_, _ = in.ReadByte() // returns early if the POP hangs up
		fmt.Fprint(c, "long")
	})
	readAnswer(http.ReadResponse(in, nil)).expect(t, 413, "too long")
}

func TestPausedUploadWithExpectGetsTheAppsResponse(t *testing.T) {
	c, in := postWithExpect(t, func(c net.Conn, in *bufio.Reader) {
		readHead(in)
		fmt.Fprint(c, consent)
		_, _ = in.ReadByte()
		fmt.Fprint(c, "HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\n")
		_, _ = io.CopyN(c, in, 2)
	})
	fmt.Fprint(c, "a")
	res, err := readFinalResponse(in)
	fmt.Fprint(c, "bc")
	readAnswer(res, err).expect(t, 200, "bc")
}
