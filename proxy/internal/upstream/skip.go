package upstream

import (
	"io"
	"math"
	"net/http"

	"github.com/edgeproxy/edgeproxy/proxy/internal/spool"
)

// SkipResponse reads the response to a request without an upgrade, and returns at its end. It calls onHeader with the final
// header. It is for a caller that passes the bytes on as they are, and needs to know only where they end.
func SkipResponse(from io.Reader, method string, onHeader func(*http.Response)) error {
	limited := &io.LimitedReader{R: from, N: maxAnswerHeader}
	in, request := newHTTP1Reader(limited), &http.Request{Method: method}
	for {
		res, err := in.ReadResponse(request)
		if err != nil {
			return err
		}
		if isFinal := res.StatusCode >= http.StatusOK || res.StatusCode == http.StatusSwitchingProtocols; isFinal {
			limited.N = math.MaxInt64
			onHeader(res)
			return spool.Copy(struct{ io.Writer }{io.Discard}, res.Body) // without ReadFrom, whose buffer is small
		}
	}
}
