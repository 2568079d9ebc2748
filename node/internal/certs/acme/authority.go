package acme

import (
	"context"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/tls"
	"errors"
	"io"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/edgeproxy/edgeproxy/internal/loops"
	"github.com/edgeproxy/edgeproxy/internal/netx"
	"github.com/mholt/acmez/v3/acme"
)

const (
	requestTimeout = time.Minute      // with the pauses that the authority asks for
	issuingTimeout = 5 * time.Minute  // the same after beginIssuing
	repeatTime     = 10 * time.Second // must be left of these after a pause

	renewalInfoTimeout = 2 * time.Second // for a new certificate; updateRenewal asks again later
)

// authority is one conversation with a certificate authority. It is not safe for concurrent use.
type authority struct {
	client     *acme.Client
	transport  *http.Transport
	account    acme.Account  // set by logIn
	retryAfter time.Duration // the longest pause that the authority has asked for with a refusal
	issuing    bool          // see beginIssuing
	inDownload bool          // see getChains
	overloaded bool          // it is out of order for longer than a request can wait
}

// newAuthority returns a client of a directory. The caller closes it.
func (m *Manager) newAuthority(directory string) *authority {
	roots := m.cfg.Authority
	if roots == nil {
		roots = netx.PublicRoots()
	}
	a := &authority{transport: &http.Transport{Proxy: http.ProxyFromEnvironment, TLSClientConfig: &tls.Config{RootCAs: roots}, ForceAttemptHTTP2: true}}
	a.transport.ResponseHeaderTimeout = requestTimeout
	a.client = &acme.Client{
		Directory: directory, UserAgent: "edgeproxy/" + m.cfg.Version, PollInterval: firstPoll,
		HTTPClient: &http.Client{Timeout: requestTimeout, Transport: a},
	}
	return a
}

func (a *authority) close() { a.transport.CloseIdleConnections() }

// beginIssuing makes requests wait longer, also for an authority that is down. From now on a failure can lose a certificate.
func (a *authority) beginIssuing() { a.issuing, a.client.HTTPClient.Timeout = true, issuingTimeout }

// pastWindow is renewal information that the client accepts at once.
const pastWindow = `{"suggestedWindow": {"start": "2000-01-01T00:00:00Z", "end": "2000-01-02T00:00:00Z"}}`

// getChains downloads a certificate, without its renewal information. That is optional (RFC 9773), but the client asks
// for it with each chain, repeats the request after a failure, and has no option to omit it. So RoundTrip responds itself.
func (a *authority) getChains(ctx context.Context, url string) ([]acme.Certificate, error) {
	a.inDownload = true
	defer func() { a.inDownload = false }()
	return a.client.GetCertificateChain(ctx, a.account, url)
}

var errOverloaded = errors.New("the certificate authority is unavailable and asks to retry later")

// RoundTrip implements http.RoundTripper. It sits out the pauses that end before the request's deadline. It records a
// longer one, and keeps the client from repeating a request before that time.
func (a *authority) RoundTrip(r *http.Request) (*http.Response, error) {
	asksForRenewalInfo := a.issuing && r.Method == http.MethodGet // the client has the directory, and signs all else
	switch {
	case asksForRenewalInfo && a.inDownload:
		header := http.Header{"Content-Type": {"application/json"}}
		return &http.Response{StatusCode: http.StatusOK, Header: header, Body: io.NopCloser(strings.NewReader(pastWindow))}, nil
	case a.overloaded:
		return nil, errOverloaded
	case asksForRenewalInfo:
		return a.transport.RoundTrip(r)
	}
	deadline, _ := r.Context().Deadline()
	for least := time.Second; ; least *= 2 {
		answer, err := a.transport.RoundTrip(r)
		status, pause := http.StatusBadGateway, time.Duration(0) // no answer counts as that
		if err == nil {
			status, pause = answer.StatusCode, askedPause(answer)
		}
		unavailable := status >= http.StatusBadGateway && status <= http.StatusGatewayTimeout
		if isPause := pause > 0 || unavailable && a.issuing; !isPause {
			return answer, err
		}
		if max(pause, least) > time.Until(deadline)-repeatTime {
			a.retryAfter, a.overloaded = max(a.retryAfter, min(pause, week)), unavailable
			return answer, err
		}
		if err == nil {
			answer.Body.Close()
		}
		if !loops.Sleep(r.Context(), max(pause, least)) {
			return nil, r.Context().Err()
		}
		if r = r.Clone(r.Context()); r.GetBody != nil { // if its nonce is used up, the client signs it again
			r.Body, _ = r.GetBody() // it is in memory
		}
	}
}

// askedPause returns the time in the header Retry-After of a refusal, or 0.
func askedPause(answer *http.Response) time.Duration {
	if answer.StatusCode != http.StatusTooManyRequests && answer.StatusCode != http.StatusServiceUnavailable {
		return 0
	}
	header := answer.Header.Get("Retry-After")
	if seconds, err := strconv.ParseInt(header, 10, 32); err == nil {
		return time.Duration(seconds) * time.Second
	} else if at, err := http.ParseTime(header); err == nil {
		return time.Until(at)
	}
	return 0
}

// logIn finds this POP's account at an authority, and makes one if there is none. Its key is derived from the POP's own.
func (m *Manager) logIn(ctx context.Context, a *authority) error {
	key, err := ecdsa.ParseRawPrivateKey(elliptic.P256(), m.own.Derive("acme account"))
	if err != nil {
		return err
	}
	var contact []string
	if m.cfg.Email != "" {
		contact = []string{"mailto:" + m.cfg.Email}
	}
	isMissing := func() bool {
		a.account, err = a.client.GetAccount(ctx, acme.Account{PrivateKey: key})
		_, unknown := errors.AsType[acme.Problem](err)
		return unknown && a.retryAfter == 0
	}
	made := false
	if isMissing() {
		m.account.registering.Lock()
		if made = isMissing(); made { // another order may have made it in the meantime
			err = a.register(ctx, acme.Account{TermsOfServiceAgreed: true, PrivateKey: key, Contact: contact}, m.cfg)
		}
		m.account.registering.Unlock()
	}
	if err == nil && a.client.Directory == m.cfg.Directory {
		m.account.exists.Store(true)
	}
	if err != nil || made || contact == nil || slices.Equal(a.account.Contact, contact) {
		return err
	}
	// acme_email has changed since the account was made.
	_, err = a.client.UpdateAccount(ctx, acme.Account{PrivateKey: key, Location: a.account.Location, Contact: contact})
	return err
}

// register makes an account. Some authorities accept an external account binding only once.
func (a *authority) register(ctx context.Context, account acme.Account, cfg Config) (err error) {
	if cfg.EABKeyID != "" {
		binding := acme.EAB{KeyID: cfg.EABKeyID, MACKey: strings.TrimRight(cfg.EABKey, "=")}
		if err := account.SetExternalAccountBinding(ctx, a.client, binding); err != nil {
			return err
		}
	}
	if a.account, err = a.client.NewAccount(ctx, account); err != nil {
		return accountError{err}
	}
	return nil
}
