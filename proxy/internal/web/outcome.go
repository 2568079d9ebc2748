package web

import (
	"errors"
	"net/http"
	"time"

	"github.com/edgeproxy/edgeproxy/internal/outcome"
	"github.com/edgeproxy/edgeproxy/proxy/route"
)

var failureOutcomes = map[*failure]outcome.Outcome{
	errNoBackend: outcome.NoBackend, errBroke: outcome.BadAnswer, errReplay: outcome.BadAnswer, errSilent: outcome.Timeout,
	errDenied: outcome.Denied, errTooMany: outcome.Limited, errClientLeft: outcome.NoData, errEnded: outcome.NoData,
}

// outcome returns what has become of a request whose answer begins with this status.
func (x *exchange) outcome(status int) outcome.Outcome {
	switch {
	case x.err != nil:
		return x.failureOutcome()
	case status >= http.StatusInternalServerError && status != http.StatusNotImplemented && status != http.StatusHTTPVersionNotSupported: // scanners provoke these two
		return outcome.ServerError
	}
	return outcome.Served
}

// failureOutcome is outcome for a request that the POP answers by itself.
func (x *exchange) failureOutcome() outcome.Outcome {
	f, _ := errors.AsType[*failure](x.err)
	o, listed := failureOutcomes[f]
	switch {
	case !listed:
		return outcome.Stranger
	case f == errNoBackend && x.search.Attempts() > 0:
		return outcome.ConnectFailed
	case f == errClientLeft && time.Since(x.started) >= route.EarlyEnd:
		return outcome.Unanswered
	}
	return o
}
