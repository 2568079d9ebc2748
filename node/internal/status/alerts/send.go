package alerts

import (
	"cmp"
	"context"
	"crypto/tls"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/netip"
	"net/url"
	"os"
	"strconv"
	"syscall"
	"time"

	"github.com/edgeproxy/edgeproxy/internal/netx"
)

const (
	sendTimeout    = 8 * time.Second // with an exchange of ledgers, it fits into a schedule.Turn
	maxRetryAfter  = 10 * time.Minute
	maxHeaderBytes = 64 << 10 // of a response
)

var errUnknownFormat = errors.New("this POP does not know its format; remove the alert and add it again")

// statusError is a response that is no success.
type statusError struct {
	status     int
	retryAfter time.Duration
}

func (e statusError) Error() string {
	var remedy string
	switch {
	case e.status == http.StatusTooManyRequests:
	case e.status == http.StatusForbidden:
		remedy = "; check that the webhook or bot may still post there"
	case e.status == http.StatusNotFound, e.status == http.StatusGone:
		remedy = "; check the URL, and that its webhook and channel still exist"
	case e.status/100 == 4:
		remedy = "; check the URL and --format"
	case e.status/100 == 3:
		remedy = "; give the URL to which it redirects"
	}
	return fmt.Sprintf("the receiver responds with status %d%s", e.status, remedy)
}

// dangerError is the result of Guard.Danger.
type dangerError string

func (e dangerError) Error() string {
	return "the receiver's address is " + string(e) + ", to which a POP does not connect; give another URL"
}

// send delivers a message. It follows no redirect, because a login page would look like a success.
func send(ctx context.Context, guard Guard, to *url.URL, format string, m message) error {
	if formats[format] == nil {
		return errUnknownFormat
	}
	req, err := formats[format](*to, m)
	if err != nil {
		return errNoURL
	}
	req.Header.Set("User-Agent", "edgeproxy")
	transport := &http.Transport{Proxy: http.ProxyFromEnvironment, DialContext: newDialer(guard).DialContext,
		DisableKeepAlives: true, TLSHandshakeTimeout: sendTimeout, MaxResponseHeaderBytes: maxHeaderBytes}
	if to.Scheme == "https" {
		transport.TLSClientConfig = &tls.Config{RootCAs: netx.PublicRoots()}
	}
	noRedirect := func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse }
	resp, err := (&http.Client{Transport: transport, Timeout: sendTimeout, CheckRedirect: noRedirect}).Do(req.WithContext(ctx))
	if err != nil {
		return withoutURL(err)
	}
	defer resp.Body.Close()
	if isUnknownCheck(resp) {
		return fmt.Errorf("the monitor does not know this check: %w", statusError{status: http.StatusNotFound})
	}
	if id := movedChat(format, resp); id != 0 {
		return fmt.Errorf("the group has become a supergroup, so add the alert again with chat_id=%d: %w", id, statusError{status: resp.StatusCode})
	}
	if resp.StatusCode/100 != 2 {
		return statusError{resp.StatusCode, parseRetryAfter(resp.Header.Get("Retry-After"))}
	}
	return nil
}

// isUnknownCheck reports whether a response is the one by which Healthchecks.io means 404. It waits for no other body.
func isUnknownCheck(resp *http.Response) bool {
	const text = "OK (not found)"
	if resp.StatusCode != http.StatusOK || resp.ContentLength != int64(len(text)) {
		return false
	}
	body, _ := io.ReadAll(resp.Body) // a part of it does not match
	return string(body) == text
}

// movedChat returns the new ID of a Telegram group if a refusal names one, or 0. Telegram changes that ID by itself.
func movedChat(format string, resp *http.Response) int64 {
	if format != "telegram" || resp.StatusCode != http.StatusBadRequest {
		return 0
	}
	var refusal struct {
		Parameters struct {
			ChatID int64 `json:"migrate_to_chat_id"`
		}
	}
	_ = json.NewDecoder(io.LimitReader(resp.Body, maxHeaderBytes)).Decode(&refusal) // other bodies name none
	return refusal.Parameters.ChatID
}

func parseRetryAfter(text string) time.Duration {
	if at, err := http.ParseTime(text); err == nil {
		return min(time.Until(at), maxRetryAfter)
	}
	if seconds, _ := strconv.ParseFloat(text, 64); seconds > 0 {
		return time.Duration(min(seconds, maxRetryAfter.Seconds()) * float64(time.Second))
	}
	return 0
}

// connect returns an error if no connection can be opened to the receiver, or to the proxy for it.
func connect(ctx context.Context, guard Guard, to *url.URL) error {
	if proxy, _ := http.ProxyFromEnvironment(&http.Request{URL: to}); proxy != nil {
		to = proxy
	}
	conn, err := newDialer(guard).DialContext(ctx, "tcp", net.JoinHostPort(to.Hostname(), cmp.Or(to.Port(), to.Scheme)))
	if err != nil {
		return withoutURL(err)
	}
	conn.Close()
	return nil
}

// newDialer asks the guard about each address that a name resolves to.
func newDialer(guard Guard) *net.Dialer {
	return &net.Dialer{Timeout: sendTimeout, Control: func(_, address string, _ syscall.RawConn) error {
		addr, err := netip.ParseAddrPort(address)
		if danger := guard.Danger(addr.Addr()); danger != "" {
			return dangerError(danger)
		}
		return err
	}}
}

// withoutURL returns an error in fixed words, because those of net/http repeat the URL.
func withoutURL(err error) error {
	var danger dangerError
	var errno syscall.Errno
	switch {
	case errors.As(err, &danger):
		return danger
	case errors.As(err, new(*net.DNSError)):
		return errors.New("the receiver's name does not resolve; check the URL and this machine's DNS")
	case errors.As(err, new(*tls.CertificateVerificationError)):
		return errors.New("the receiver's certificate is not valid; add a private authority to this machine's root certificates")
	case errors.As(err, &errno):
		return fmt.Errorf("cannot reach the receiver: %w", errno)
	case os.IsTimeout(err):
		return fmt.Errorf("the receiver does not respond within %s; check the firewall for outgoing connections", sendTimeout)
	}
	return errors.New("the receiver sends no valid HTTP response; check the URL's scheme and port")
}
