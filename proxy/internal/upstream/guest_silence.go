package upstream

import (
	"io"
	"net/http"
)

// A home that gives up a read at a silent machine says so in the place of the response. A backend could send the same,
// and would only make a read run twice.
const (
	silenceHeader   = "Edgeproxy-Silent-Backend"
	silenceResponse = "HTTP/1.1 502 Bad Gateway\r\n" + silenceHeader + ": 1\r\nContent-Length: 0\r\n\r\n"
)

func writeSilence(to io.Writer) error {
	_, err := io.WriteString(to, silenceResponse)
	return err
}

// IsGuestSilence reports whether a response is the home's notice that it has given up a GuestRequest with MayRepeat.
func IsGuestSilence(res *http.Response) bool {
	return res.StatusCode == http.StatusBadGateway && res.Header[silenceHeader] != nil
}
