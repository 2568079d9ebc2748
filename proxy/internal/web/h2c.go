package web

import (
	"context"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptrace"
	"sync"
	"sync/atomic"
)

// maxStreamTries is how often a request is sent to an h2c backend that refuses it, or resets it as malformed.
// http.Transport alone would try for ever.
const maxStreamTries = 2

var errStreamRefused = errors.New("the backend refused or reset the HTTP/2 stream of the request twice")

// sendH2C sends a request by HTTP/2.
func (x *exchange) sendH2C(to destination, out *http.Request) (*http.Response, error) {
	ctx, cancel := context.WithCancelCause(context.WithValue(x.ctx, destinationKey{}, to))
	var tries atomic.Int32
	out = out.WithContext(httptrace.WithClientTrace(ctx, &httptrace.ClientTrace{
		WroteHeaders: func() { tries.Add(1) },
		GetConn: func(string) {
			if tries.Load() >= maxStreamTries {
				cancel(errStreamRefused)
			}
		},
	}))
	// The transport keeps connections by this host. Backends behind different POPs can have the same address.
	url, b := *out.URL, to.choice.Backend
	url.Scheme, url.Host = "http", hex.EncodeToString(fmt.Append(nil, b.ID, "\x00", b.Through, "\x00", b.Addr, x.site.epochOf(b)))
	out.URL = &url
	if x.isStreamed() {
		out.Body = newPipedBody(out.Body)
		out.GetBody = func() (io.ReadCloser, error) {
			body, err := x.body.open()
			return newPipedBody(body), err
		}
	}
	return x.site.h2c.RoundTrip(out)
}

// pipedBody is a body whose Close ends a Read that waits for the client. http.Transport needs that when the
// backend ends a stream first. It reads nothing before its first Read, so an unsent request keeps its body.
type pipedBody struct {
	*io.PipeReader
	start func()
}

func newPipedBody(from io.Reader) *pipedBody {
	r, w := io.Pipe()
	return &pipedBody{r, sync.OnceFunc(func() {
		go func() { // ends with body.close at the latest
			_, err := io.Copy(w, from)
			w.CloseWithError(err)
		}()
	})}
}

func (b *pipedBody) Read(p []byte) (int, error) {
	b.start()
	return b.PipeReader.Read(p)
}
